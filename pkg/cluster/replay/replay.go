// Package replay asks the API server for the changes between two resource versions, and says what the
// end of that watch proves.
//
// The API server's version counts the writes to all resources, so the watch of a quiet resource may
// never get an event at the later version. Its end is then the only sign that nothing has changed, but
// watches also end because a connection breaks, or because they time out before they have begun.
package replay

import (
	"context"
	"errors"
	"reflect"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/resourceversion"
	"k8s.io/apimachinery/pkg/watch"
)

const (
	// BookmarkTimeout is the shortest timeout with which a watch gets a bookmark. The API server sends
	// one about two seconds before a watch times out, and otherwise once a minute.
	BookmarkTimeout = 3 * time.Second
	// SlowList is how long an API server waits for its watch cache before it answers a consistent list
	// from etcd. Watches always read that cache, so after such a list they may lack the latest changes.
	SlowList = 3 * time.Second
	// ListLimit is how long to wait for the list that provides a goal.
	ListLimit = time.Minute

	// limit ends a watch that the API server doesn't end.
	limit = 90 * time.Second
	// minOpen is how long a response must have been open. Since Kubernetes 1.38, the timeout also runs
	// while a watch waits to begin, so a shorter one may have had no time to send its events.
	minOpen = 500 * time.Millisecond
	// maxOverrun is how long a response may outlast its timeout. After that, the end is probably not the
	// API server's, but that of a proxy which has held the events back.
	maxOverrun = 10 * time.Second
)

var (
	errNoResponse = errors.New("a watch got no response")
	errEndedEarly = errors.New("a watch has ended before its timeout")
)

// End says what the end of a watch proves.
type End int

const (
	// Unproven means that changes may be missing.
	Unproven End = iota
	// OnTime means that the API server has ended the watch at its timeout. If it showed no change, the
	// API server's watch cache has none. If it showed some, more may follow.
	OnTime
	// Reached means that no change up to the goal is missing.
	Reached
)

// Request describes a replay.
type Request struct {
	// Watch starts a watch of the resource. It is required.
	Watch func(context.Context, metav1.ListOptions) (watch.Interface, error)
	// FieldSelector is empty for all objects.
	FieldSelector string
	// From and Goal are resource versions. The changes after From are replayed.
	From, Goal string
	// Timeout is when the API server should end the watch, in whole seconds.
	Timeout time.Duration
}

// Changes passes each change to changed, up to and including the first that is at or beyond the goal.
// It blocks for 90 seconds at most. With an error, the end is Unproven, and changes may have been passed.
func Changes(ctx context.Context, r Request, changed func(metav1.Object)) (End, error) {
	watchCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	sentAt := time.Now()
	w, err := r.Watch(watchCtx, metav1.ListOptions{
		FieldSelector:       r.FieldSelector,
		ResourceVersion:     r.From,
		AllowWatchBookmarks: true,
		TimeoutSeconds:      new(int64(r.Timeout / time.Second)),
	})
	if err != nil {
		return Unproven, err
	}
	defer w.Stop()
	if reflect.TypeOf(w) == reflect.TypeOf(watch.NewEmptyWatch()) { // client-go hides a missing response this way.
		return Unproven, errNoResponse
	}

	openedAt := time.Now()
	reached, err := follow(watchCtx, w, r.Goal, changed)
	openFor := time.Since(openedAt)
	switch {
	case reached:
		return Reached, nil
	case watchCtx.Err() != nil: // The limit is no error, but the end of ctx is.
		return Unproven, context.Cause(ctx)
	case err != nil:
		return Unproven, err
	case time.Since(sentAt) < r.Timeout:
		return Unproven, errEndedEarly
	case openFor < minOpen, openFor > r.Timeout+maxOverrun:
		return Unproven, nil
	}
	return OnTime, nil
}

// follow reads the watch until it reaches the goal, fails or ends, or until ctx ends.
func follow(ctx context.Context, w watch.Interface, goal string, changed func(metav1.Object)) (reached bool, _ error) {
	for {
		select {
		case <-ctx.Done():
			return false, nil
		case event, open := <-w.ResultChan():
			if !open {
				return false, nil
			}
			object, isObject := event.Object.(metav1.Object)
			if !isObject {
				return false, apierrors.FromObject(event.Object)
			}
			if event.Type != watch.Bookmark {
				changed(object)
			}
			if IsAtLeast(object.GetResourceVersion(), goal) {
				return true, nil
			}
		}
	}
}

// IsAtLeast compares two resource versions. It returns false if they can't be compared.
func IsAtLeast(version, other string) bool {
	order, err := resourceversion.CompareResourceVersion(version, other)
	return err == nil && order >= 0
}
