package cluster

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/utils/ptr"
)

func isBookmarkWatch(options metav1.ListOptions) bool {
	return ptr.Deref(options.TimeoutSeconds, 0) == 3
}

// newLeader has a cache of PVs at version 5, whose filter drops everything. The API server is at 20.
type newLeader struct {
	*Informers
	ownWatch    *watch.RaceFreeFakeWatcher
	secondWatch *watch.RaceFreeFakeWatcher
	// laterChanges is the watch that starts from the target.
	laterChanges *watch.RaceFreeFakeWatcher
}

func startNewLeader(t *testing.T) *newLeader {
	t.Helper()
	l := &newLeader{
		ownWatch:     watch.NewRaceFreeFake(),
		secondWatch:  watch.NewRaceFreeFake(),
		laterChanges: watch.NewRaceFreeFake(),
	}
	l.ownWatch.Action(watch.Bookmark, endOfList(5))
	server := &script{}
	server.version.Store(20)
	c, err := NewCache(CacheConfig{
		Name:    "persistentvolumes",
		Example: &corev1.PersistentVolume{},
		List:    server.list,
		Watch: func(_ context.Context, options metav1.ListOptions) (watch.Interface, error) {
			switch {
			case isBookmarkWatch(options):
				want := metav1.ListOptions{ResourceVersion: "5", AllowWatchBookmarks: true, TimeoutSeconds: new(int64(3))}
				if diff := cmp.Diff(want, options); diff != "" {
					t.Errorf("the options of the second watch (-want +got):\n%s", diff)
				}
				return l.secondWatch, nil
			case options.ResourceVersion == "20":
				return l.laterChanges, nil
			case l.ownWatch.IsStopped():
				return watch.NewRaceFreeFake(), nil // A further streaming list never ends.
			}
			return l.ownWatch, nil
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	c.filterBy(&corev1.PersistentVolume{}, func(runtime.Object) bool { return false })

	l.Informers = &Informers{pvs: c}
	go c.RunWithContext(t.Context())
	<-c.HasSyncedChecker().Done()
	return l
}

func TestBookmarkEndsTheCatchingUpOnlyIfNoChangeIsMissing(t *testing.T) {
	t.Parallel()
	type events = []watch.Event
	added := watch.Event{Type: watch.Added, Object: atVersion(7)}
	modified := watch.Event{Type: watch.Modified, Object: atVersion(8)}
	deleted := watch.Event{Type: watch.Deleted, Object: atVersion(9)}
	later := watch.Event{Type: watch.Added, Object: atVersion(21)}
	expired := watch.Event{Type: watch.Error, Object: &apierrors.NewResourceExpired("too old").ErrStatus}
	bookmark := func(version int64) watch.Event { return watch.Event{Type: watch.Bookmark, Object: atVersion(version)} }

	for name, tc := range map[string]struct {
		// shown are the events of the second watch, and cached those that the cache gets afterwards.
		shown, cached events
		hangs         bool
		want          bool
	}{
		"nothing has changed":         {shown: events{bookmark(20)}, want: true},
		"the second bookmark is new":  {shown: events{bookmark(19), bookmark(100)}, want: true},
		"the cache gets all changes":  {shown: events{added, deleted, bookmark(20)}, cached: events{added, deleted}, want: true},
		"the target is never raised":  {shown: events{later, bookmark(21)}, cached: events{bookmark(20)}, want: true},
		"an addition is missing":      {shown: events{added, bookmark(20)}},
		"an update is missing":        {shown: events{added, modified, bookmark(20)}, cached: events{added}},
		"a deletion is missing":       {shown: events{added, deleted, bookmark(20)}, cached: events{added}},
		"a later change is missing":   {shown: events{later, bookmark(21)}},
		"the bookmark is too old":     {shown: events{bookmark(19)}},
		"there is no bookmark":        {shown: events{added}, cached: events{added}},
		"the cache's version expired": {shown: events{expired, bookmark(20)}},
		"the second watch hangs":      {hangs: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := startNewLeader(t)
				l.CatchUp(t.Context())

				for _, event := range tc.shown {
					l.secondWatch.Action(event.Type, event.Object)
				}
				if !tc.hangs {
					l.secondWatch.Stop()
				}
				time.Sleep(100 * time.Second) // A watch that hangs has been given up by now.
				for _, event := range tc.cached {
					l.ownWatch.Action(event.Type, event.Object.DeepCopyObject())
				}
				synctest.Wait()

				if got := l.CaughtUp(PVs); got != tc.want {
					t.Errorf("CaughtUp = %t, want %t", got, tc.want)
				}
				if !l.secondWatch.IsStopped() {
					t.Error("the second watch is still open")
				}
			})
		})
	}
}

func TestStuckCacheIsTrustedOnlyWhileNothingChanges(t *testing.T) {
	t.Parallel()
	for name, happen := range map[string]func(*newLeader){
		"a change":               func(l *newLeader) { l.laterChanges.Add(atVersion(21)) },
		"changes can't be seen":  func(l *newLeader) { l.laterChanges.Stop() },
		"no bookmark of its own": func(*newLeader) { time.Sleep(regularBookmarkLimit) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				l := startNewLeader(t)
				expectCaughtUp := func(want bool) {
					t.Helper()
					synctest.Wait()
					if got := l.CaughtUp(PVs); got != want {
						t.Fatalf("CaughtUp = %t, want %t", got, want)
					}
				}

				l.CatchUp(t.Context())
				l.secondWatch.Action(watch.Bookmark, atVersion(20))
				expectCaughtUp(true)

				happen(l)
				expectCaughtUp(false)

				l.ownWatch.Add(atVersion(21))
				expectCaughtUp(true)
			})
		})
	}
}

// Until its new list is complete, the cache has objects from before a restore of etcd.
func TestBookmarkProvesNothingAboutACacheThatWasAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := startNewLeader(t)
		l.pvs.distrust()
		time.Sleep(time.Minute)
		if l.pvs.distrusted.Load() {
			t.Fatal("the new list hasn't begun")
		}

		l.CatchUp(t.Context())
		l.secondWatch.Action(watch.Bookmark, atVersion(20))
		synctest.Wait()

		if l.CaughtUp(PVs) {
			t.Error("the cache counts as caught up")
		}
	})
}
