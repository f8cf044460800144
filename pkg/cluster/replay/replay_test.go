package replay

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
)

const (
	ms    = time.Millisecond
	s     = time.Second
	never = time.Hour
)

// script is what the API server does with a watch from version 10 to version 20, with a timeout of one second.
type script struct {
	respondsAfter time.Duration
	// refusal replaces the response, and so does the empty watch of isCut.
	refusal error
	isCut   bool
	events  []watch.Event
	openFor time.Duration
}

func (sc script) watch(ctx context.Context) (watch.Interface, error) {
	select {
	case <-ctx.Done():
		return nil, ctx.Err()
	case <-time.After(sc.respondsAfter):
	}
	switch {
	case sc.refusal != nil:
		return nil, sc.refusal
	case sc.isCut:
		return watch.NewEmptyWatch(), nil
	}

	events := make(chan watch.Event, len(sc.events))
	for _, event := range sc.events {
		events <- event
	}
	time.AfterFunc(sc.openFor, func() { close(events) })
	return watch.NewProxyWatcher(events), nil
}

func at(kind watch.EventType, version string) watch.Event {
	return watch.Event{Type: kind, Object: &corev1.PersistentVolume{ResourceVersion: version}}
}

type result struct {
	End     End
	Err     string
	Changes []string
	Took    time.Duration
}

func TestEachEndOfAWatch(t *testing.T) {
	t.Parallel()
	type events = []watch.Event
	type changes = []string
	expired := watch.Event{Type: watch.Error, Object: &apierrors.NewResourceExpired("too old").ErrStatus}

	for name, tc := range map[string]struct {
		script
		canceledAfter time.Duration
		want          result
	}{
		"a change is at the goal": {
			events: events{at(watch.Added, "11"), at(watch.Deleted, "20"), at(watch.Added, "21")}, openFor: s,
			want: result{End: Reached, Changes: changes{"11", "20"}},
		},
		"a change is beyond the goal": {
			events: events{at(watch.Modified, "100"), at(watch.Added, "101")}, openFor: s,
			want: result{End: Reached, Changes: changes{"100"}},
		},
		"a bookmark is at the goal": {
			events: events{at(watch.Added, "11"), at(watch.Bookmark, "19"), at(watch.Bookmark, "20")}, openFor: s,
			want: result{End: Reached, Changes: changes{"11"}},
		},
		"the goal comes just before an error": {
			events: events{at(watch.Bookmark, "20"), expired},
			want:   result{End: Reached},
		},

		"it is refused":       {refusal: errors.New("refused"), want: result{Err: "refused"}},
		"the connection ends": {respondsAfter: 2 * s, isCut: true, want: result{Err: errNoResponse.Error(), Took: 2 * s}},
		"no response comes":   {respondsAfter: never, want: result{Err: context.DeadlineExceeded.Error(), Took: 90 * s}},
		"an error follows a change": {
			events: events{at(watch.Added, "11"), expired}, openFor: s,
			want: result{Err: "too old", Changes: changes{"11"}},
		},
		"it ends before its timeout": {openFor: 999 * ms, want: result{Err: errEndedEarly.Error(), Took: 999 * ms}},
		"it ends at once":            {want: result{Err: errEndedEarly.Error()}},
		"the caller gives up": {
			openFor: never, canceledAfter: 2 * s,
			want: result{Err: context.Canceled.Error(), Took: 2 * s},
		},

		"it times out before it has begun": {respondsAfter: s, openFor: 499 * ms, want: result{End: Unproven, Took: 1499 * ms}},
		"it ends long after its timeout":   {openFor: 11*s + ms, want: result{End: Unproven, Took: 11*s + ms}},
		"it is still open at the limit": {
			respondsAfter: 85 * s, events: events{at(watch.Added, "11")}, openFor: never,
			want: result{End: Unproven, Changes: changes{"11"}, Took: 90 * s},
		},

		"it ends at its timeout":           {openFor: s, want: result{End: OnTime, Took: s}},
		"it was open just long enough":     {respondsAfter: 500 * ms, openFor: 500 * ms, want: result{End: OnTime, Took: s}},
		"it ends a little late":            {openFor: 11 * s, want: result{End: OnTime, Took: 11 * s}},
		"it begins late, and ends on time": {respondsAfter: 12 * s, openFor: s, want: result{End: OnTime, Took: 13 * s}},
		"it ends on time below the goal": {
			events: events{at(watch.Added, "11"), at(watch.Bookmark, "19")}, openFor: s,
			want: result{End: OnTime, Changes: changes{"11"}, Took: s},
		},
		"its versions cannot be compared": {
			events: events{at(watch.Bookmark, "opaque")}, openFor: s,
			want: result{End: OnTime, Took: s},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				if tc.canceledAfter > 0 {
					time.AfterFunc(tc.canceledAfter, cancel)
				}

				if diff := cmp.Diff(tc.want, play(ctx, t, tc.script)); diff != "" {
					t.Errorf("the result (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// play replays from the script, and checks the options of the watch.
func play(ctx context.Context, t *testing.T, sc script) (got result) {
	t.Helper()
	request := Request{FieldSelector: "metadata.name=pv", From: "10", Goal: "20", Timeout: s}
	request.Watch = func(ctx context.Context, options metav1.ListOptions) (watch.Interface, error) {
		want := metav1.ListOptions{
			FieldSelector:       "metadata.name=pv",
			ResourceVersion:     "10",
			AllowWatchBookmarks: true,
			TimeoutSeconds:      new(int64(1)),
		}
		if diff := cmp.Diff(want, options); diff != "" {
			t.Errorf("the options (-want +got):\n%s", diff)
		}
		return sc.watch(ctx)
	}

	began := time.Now()
	end, err := Changes(ctx, request, func(changed metav1.Object) { got.Changes = append(got.Changes, changed.GetResourceVersion()) })
	got.End = end
	got.Took = time.Since(began)
	if err != nil {
		got.Err = err.Error()
	}
	return got
}
