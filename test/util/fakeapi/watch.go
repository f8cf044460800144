package fakeapi

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"strconv"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/streaming"
	"k8s.io/apimachinery/pkg/watch"
)

// watcher streams the history of one resource.
type watcher struct {
	request *Request
	history *history
	view    View
	encoder streaming.Encoder
	version int // Everything up to this version has been sent.
	err     error
}

func (t Transport) watch(ctx context.Context, r *Request, view View) *http.Response {
	reader, writer := io.Pipe()
	format := r.format().StreamSerializer
	w := &watcher{
		request: r,
		history: t.store.history,
		view:    view,
		encoder: streaming.NewEncoder(format.NewFrameWriter(writer), format.Serializer),
	}
	w.version, _ = strconv.Atoi(r.query.Get("resourceVersion"))
	initial := t.listVersion(r, view)
	oldest, _ := w.history.oldest()

	go func() {
		defer writer.Close()
		defer context.AfterFunc(ctx, func() { writer.CloseWithError(ctx.Err()) })()
		if w.version == 0 || r.IsStreamingList() {
			w.sendState(initial)
		} else if w.version < oldest {
			w.send(watch.Error, &apierrors.NewResourceExpired("too old resource version").ErrStatus)
			return
		}
		w.follow(ctx)
	}()
	return r.stream(http.StatusOK, reader)
}

func (w *watcher) sendState(version int) {
	w.version = version
	for _, object := range w.history.at(w.request.Resource.Resource, version) {
		w.sendChange(change{after: object})
	}
	if w.request.IsStreamingList() {
		w.sendBookmark(map[string]string{metav1.InitialEventsAnnotationKey: "true"})
	}
}

// follow sends changes until the watch times out, and then a bookmark.
func (w *watcher) follow(ctx context.Context) {
	resource := w.request.Resource.Resource
	seconds, _ := strconv.Atoi(w.request.query.Get("timeoutSeconds"))
	timeout := time.After(cmp.Or(time.Duration(seconds)*time.Second, time.Hour))

	for timedOut := false; w.err == nil; {
		if err := w.view.Await(ctx, resource); err != nil {
			w.send(watch.Error, &apierrors.NewResourceExpired(err.Error()).ErrStatus)
			return
		}
		changes, more := w.history.since(resource, w.version)
		for _, c := range changes {
			if c.resource == resource {
				w.sendChange(c)
			}
		}
		w.version += len(changes)
		w.view.Shown(resource)
		if timedOut {
			w.sendBookmark(nil)
			return
		}

		select {
		case <-more:
		case <-timeout:
			timedOut = true
		case <-ctx.Done():
			return
		}
	}
}

func (w *watcher) sendChange(c change) {
	was := w.request.selects(c.before)
	is := !c.removed && w.request.selects(c.after)
	switch {
	case was && is:
		w.send(watch.Modified, Clone(c.after))
	case was:
		w.send(watch.Deleted, Clone(c.after))
	case is:
		w.send(watch.Added, Clone(c.after))
	}
}

func (w *watcher) sendBookmark(annotations map[string]string) {
	empty, err := w.request.newObject("")
	if err != nil || w.request.query.Get("allowWatchBookmarks") != "true" {
		return
	}
	bookmark := asObject(empty)
	bookmark.SetResourceVersion(strconv.Itoa(w.version))
	bookmark.SetAnnotations(annotations)
	w.send(watch.Bookmark, bookmark)
}

func (w *watcher) send(kind watch.EventType, object runtime.Object) {
	w.err = w.encoder.Encode(&metav1.WatchEvent{
		Type:   string(kind),
		Object: runtime.RawExtension{Raw: w.request.encode(object)},
	})
}
