package deleter

import (
	"context"
	"io"
	"net/http"
	"net/url"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

const (
	claims      = "persistentvolumeclaims"
	pvs         = "persistentvolumes"
	attachments = "volumeattachments"
	forever     = 1000 * time.Hour
)

// link is the connection between the caches and the API server. Its watches can lag or die.
type link struct {
	api fakeapi.Transport

	mu sync.Mutex
	// intercept, if set, can change a request, or answer it by returning a response or an error.
	intercept func(*linkRequest) (*http.Response, error)
	// lags has the delay of the events of each cache's own watches, by resource.
	lags map[string]time.Duration
	// deadWatches has the number of each cache's first watches that no longer deliver anything.
	deadWatches map[string]int
	// watches counts each cache's own watches, and checks the lists with which checks of the PVs begin.
	watches map[string]int
	checks  int
}

type linkRequest struct {
	*fakeapi.Request
	ctx   context.Context //nolint:containedctx // It is that of the HTTP request.
	query url.Values
	// serve returns the API server's response to the request, with the query as it is by then.
	serve func() *http.Response
}

// isProbe reports whether r is a short watch of a check.
func (r *linkRequest) isProbe() bool {
	return r.Verb == "watch" && r.timeout() <= 3*time.Second
}

func (r *linkRequest) timeout() time.Duration {
	timeout, err := time.ParseDuration(r.query.Get("timeoutSeconds") + "s")
	if err != nil {
		return forever
	}
	return timeout
}

func (r *linkRequest) isVersionQuery() bool { return r.Verb == "list" && r.query.Has("fieldSelector") }

// inLinkedWorld is inWorld with watches as the API server has them, so that checks of the caches work.
func inLinkedWorld(t *testing.T, test func(w *world)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &link{
			api: fakeapi.NewTransport(), lags: map[string]time.Duration{}, deadWatches: map[string]int{}, watches: map[string]int{},
		}
		test(&world{T: t, client: l.api.Server, link: l, recorder: record.NewFakeRecorder(10000)})
	})
}

func (l *link) client() kubernetes.Interface {
	return kubernetes.NewForConfigOrDie(&rest.Config{Host: "https://api.test", Transport: l, QPS: -1})
}

func (l *link) locked(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

func (l *link) delay(resource string, lag time.Duration) { l.locked(func() { l.lags[resource] = lag }) }

func (l *link) killWatch(resource string) {
	l.locked(func() { l.deadWatches[resource] = l.watches[resource] })
}

func (l *link) interceptWith(intercept func(*linkRequest) (*http.Response, error)) {
	l.locked(func() { l.intercept = intercept })
}

func (l *link) counts(resource string) (watches, checks int) {
	l.locked(func() { watches, checks = l.watches[resource], l.checks })
	return watches, checks
}

func (l *link) RoundTrip(raw *http.Request) (*http.Response, error) {
	parsed, err := fakeapi.Parse(raw)
	if err != nil {
		return nil, err
	}
	r := &linkRequest{Request: parsed, ctx: raw.Context(), query: raw.URL.Query()}
	r.serve = func() *http.Response { return l.serve(r, raw) }
	resource := r.Resource.Resource
	isOwn := isOwnWatch(r)

	l.mu.Lock()
	intercept := l.intercept
	if isOwn {
		l.watches[resource]++
	} else if r.isVersionQuery() && resource == pvs {
		l.checks++
	}
	number := l.watches[resource]
	l.mu.Unlock()

	if intercept != nil {
		if response, err := intercept(r); response != nil || err != nil {
			return response, err
		}
	}
	response := r.serve()
	if isOwn {
		response.Body = delayedStream(r.ctx, response.Body, func() (lag time.Duration) {
			l.locked(func() {
				if lag = l.lags[resource]; number <= l.deadWatches[resource] {
					lag = forever
				}
			})
			return lag
		})
	}
	return response, nil
}

// serve answers raw with the query of r.
func (l *link) serve(r *linkRequest, raw *http.Request) *http.Response {
	// The API server sends a bookmark two seconds before a watch times out, and fakeapi at the timeout.
	if r.isProbe() && r.query.Has("allowWatchBookmarks") {
		if r.timeout() < 3*time.Second {
			r.query.Del("allowWatchBookmarks")
		}
		r.query.Set("timeoutSeconds", "1")
	}

	raw = raw.Clone(r.ctx)
	raw.URL.RawQuery = r.query.Encode()
	parsed, _ := fakeapi.Parse(raw) // It has been parsed before.
	return l.api.Serve(r.ctx, parsed, fakeapi.UpToDate{})
}

// delayedStream returns a stream that delivers each part of source late, and in order.
func delayedStream(ctx context.Context, source io.ReadCloser, lag func() time.Duration) io.ReadCloser {
	type part struct {
		data []byte
		due  time.Time
	}
	parts := make(chan part, 1000)
	go func() {
		defer close(parts)
		for {
			data := make([]byte, 4096)
			n, err := source.Read(data)
			parts <- part{data[:n], time.Now().Add(lag())} // The end of the stream is late too.
			if err != nil {
				return
			}
		}
	}()

	reader, writer := io.Pipe()
	go func() {
		defer writer.Close()
		defer source.Close()
		for p := range parts {
			if !sleep(ctx, time.Until(p.due)) {
				return
			}
			if _, err := writer.Write(p.data); err != nil {
				return
			}
		}
	}()
	return quietlyClosed{reader}
}

// quietlyClosed lets a stopped watch resume, as the sidecar's own transport does.
type quietlyClosed struct{ io.ReadCloser }

func (q quietlyClosed) Read(p []byte) (int, error) {
	if n, err := q.ReadCloser.Read(p); err == nil {
		return n, nil
	}
	return 0, io.EOF
}

// sleep returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
