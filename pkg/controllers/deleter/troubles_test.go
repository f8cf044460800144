package deleter

import (
	"bufio"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// This file has interceptors that imitate a troubled API server, or a proxy before it.

var (
	forbidden   = apierrors.NewForbidden(pvResource.GroupResource(), "", errors.New("no rule"))
	unavailable = apierrors.NewInternalError(errors.New("etcd is away"))
	expired     = apierrors.NewResourceExpired("too old resource version")
)

type interceptor = func(*linkRequest) (*http.Response, error)

func refuseIf(matches func(*linkRequest) bool, err error) interceptor {
	return only(matches, func(r *linkRequest) (*http.Response, error) { return r.Refuse(err), nil })
}

// until applies the interceptor for that long from now.
func until(d time.Duration, intercept interceptor) interceptor { return between(0, d, intercept) }

// between applies the interceptor in a span that counts from now.
func between(from, to time.Duration, intercept interceptor) interceptor {
	now := time.Now()
	return only(func(*linkRequest) bool { return from <= time.Since(now) && time.Since(now) < to }, intercept)
}

func respond(body string) *http.Response {
	header := http.Header{"Content-Type": {"application/json"}}
	return &http.Response{StatusCode: http.StatusOK, Header: header, Body: io.NopCloser(strings.NewReader(body))}
}

// only applies the interceptor to the requests that match.
//
//nolint:nilnil // The link serves a request that gets neither.
func only(matches func(*linkRequest) bool, intercept interceptor) interceptor {
	return func(r *linkRequest) (*http.Response, error) {
		if matches(r) {
			return intercept(r)
		}
		return nil, nil
	}
}

// chain applies the interceptors in turn, until one responds.
func chain(interceptors ...interceptor) interceptor {
	return func(r *linkRequest) (response *http.Response, err error) {
		for _, intercept := range interceptors {
			if response, err = intercept(r); response != nil || err != nil {
				break
			}
		}
		return response, err
	}
}

func isAny(*linkRequest) bool { return true }

func isWatch(r *linkRequest) bool { return r.Verb == "watch" }

func isOwnWatch(r *linkRequest) bool { return isWatch(r) && !r.isProbe() }

func isClaimProbe(r *linkRequest) bool { return r.isProbe() && r.Resource.Resource == claims }

// first matches only the first request that matches.
func first(matches func(*linkRequest) bool) func(*linkRequest) bool {
	var hasMatched atomic.Bool
	return func(r *linkRequest) bool { return matches(r) && !hasMatched.Swap(true) }
}

// takes lets a request wait before the API server gets it.
func takes(d time.Duration) interceptor {
	return func(r *linkRequest) (*http.Response, error) {
		sleep(r.ctx, d)
		return nil, r.ctx.Err()
	}
}

// changesQuery sets a parameter, or removes it if value is empty.
//
//nolint:nilnil // The link serves a request that gets neither.
func changesQuery(key, value string) interceptor {
	return func(r *linkRequest) (*http.Response, error) {
		r.query.Del(key)
		if value != "" {
			r.query.Set(key, value)
		}
		return nil, nil
	}
}

var (
	removesTimeout = only((*linkRequest).isProbe, changesQuery("timeoutSeconds", ""))
	// noWatchCache is an API server that serves watches from etcd, which sends no bookmarks.
	noWatchCache = only(func(r *linkRequest) bool { return isWatch(r) && !r.IsStreamingList() }, changesQuery("allowWatchBookmarks", ""))
)

// holdsEvents passes on the headers of a watch at once, and everything else that much later.
func holdsEvents(lag time.Duration) interceptor {
	return func(r *linkRequest) (*http.Response, error) {
		response := r.serve()
		response.Body = delayedStream(r.ctx, response.Body, func() time.Duration { return lag })
		return response, nil
	}
}

// holdsHeaders passes on the headers of a watch only with its first bytes, or at its end.
func holdsHeaders(r *linkRequest) (*http.Response, error) {
	response := r.serve()
	buffered := bufio.NewReader(response.Body)
	_, _ = buffered.Peek(1) // The caller gets the error when it reads.
	response.Body = struct {
		io.Reader
		io.Closer
	}{buffered, response.Body}
	return response, nil
}

// neverBegins lets a watch time out while it waits to begin, as Kubernetes 1.38 can.
func neverBegins(r *linkRequest) (*http.Response, error) {
	sleep(r.ctx, r.timeout())
	return respond(""), nil
}

// watchCacheAt is an API server whose watch cache stays at a version, although etcd goes on.
func watchCacheAt(version int) interceptor {
	asksWatchCache := func(r *linkRequest) bool { return r.isVersionQuery() && r.query.Has("resourceVersion") }
	return only(asksWatchCache, func(r *linkRequest) (*http.Response, error) {
		if wanted, _ := strconv.Atoi(r.query.Get("resourceVersion")); wanted > version {
			return r.Refuse(apierrors.NewTimeoutError("Too large resource version", 0)), nil
		}
		return respond(`{"metadata": {"resourceVersion": "` + strconv.Itoa(version) + `"}}`), nil
	})
}

// laggingServer answers a consistent list from etcd, after it has waited in vain for its watch cache.
func laggingServer() interceptor {
	return chain(watchCacheAt(1), only((*linkRequest).isVersionQuery, takes(3*time.Second)))
}

// forgetsHistory refuses the watches of PVCs that begin before the API server's present version.
func (w *world) forgetsHistory() interceptor {
	oldest := w.link.api.Version()
	return refuseIf(func(r *linkRequest) bool {
		version, _ := strconv.Atoi(r.query.Get("resourceVersion"))
		return isWatch(r) && !r.IsStreamingList() && r.Resource.Resource == claims && version < oldest
	}, expired)
}
