package capacity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// After random events the incremental state is consistent, and finally the objects are segments × classes.
func TestStateUnderRandomEvents(t *testing.T) {
	t.Parallel()
	for seed := range 50 {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			w := &world{t: t, s: newState(time.Minute), rnd: rand.New(rand.NewPCG(uint64(seed), 1)), now: time.Unix(0, 0)}
			for range 400 {
				w.event()
				w.now = w.now.Add(time.Duration(w.rnd.IntN(2000)) * time.Millisecond)
				w.takeTurns(w.rnd.IntN(4))
				checkState(t, w.s)
				if t.Failed() {
					return
				}
			}
			// Now it gets quiet.
			for range 10 {
				w.showAll()
				w.failing = false
				w.retry()
				w.takeTurns(10_000)
			}
			w.showAll()
			checkState(t, w.s)
			if got := w.s.counts; got.current != got.goal || got.obsolete != 0 {
				t.Errorf("counts when all is quiet %+v, want all there and nothing obsolete", got)
			}
			if len(w.objects) != w.s.counts.goal {
				t.Errorf("%d objects, want %d", len(w.objects), w.s.counts.goal)
			}
			if len(w.s.pairs) != w.s.counts.goal || len(w.s.byUID) != w.s.counts.goal {
				t.Errorf("%d pairs, %d UIDs, want %d of each", len(w.s.pairs), len(w.s.byUID), w.s.counts.goal)
			}
		})
	}
}

// world is a server, a watch and a queue around a state, all of them slow.
type world struct {
	t       *testing.T
	s       *state
	rnd     *rand.Rand
	now     time.Time
	objects []*storagev1.CSIStorageCapacity // on the server
	unseen  []func()                        // what the watch has not shown yet
	queue   []Key
	waiting []Key
	version int
	failing bool
}

func (w *world) pick() (string, topology.Segment) {
	return fmt.Sprint("class-", w.rnd.IntN(3)), place(fmt.Sprint(w.rnd.IntN(2)), fmt.Sprint(w.rnd.IntN(3)))
}

func (w *world) event() {
	class, segment := w.pick()
	switch w.rnd.IntN(9) {
	case 0:
		w.s.changeSegments([]topology.Segment{segment}, nil)
	case 1:
		w.s.changeSegments(nil, []topology.Segment{segment})
	case 2:
		w.s.setClass(class, nil)
	case 3:
		w.s.removeClass(class)
	case 4:
		w.s.refreshReachable(class, nil)
	case 5:
		w.put(published(class, segment, 1)) // somebody makes one
	case 6:
		if len(w.objects) > 0 {
			w.remove(w.objects[w.rnd.IntN(len(w.objects))].UID) // somebody deletes one
		}
	case 7:
		w.failing = !w.failing
	case 8:
		w.retry()
	}
	for len(w.unseen) > 0 && w.rnd.IntN(2) == 0 {
		w.unseen[0]()
		w.unseen = w.unseen[1:]
	}
}

func (w *world) showAll() {
	for _, show := range w.unseen {
		show()
	}
	w.unseen = nil
}

func (w *world) retry() {
	w.queue = append(w.queue, w.waiting...)
	w.waiting = nil
}

func (w *world) put(object *storagev1.CSIStorageCapacity) *storagev1.CSIStorageCapacity {
	w.version++
	object.Name = fmt.Sprint("o-", w.version)
	object.UID = types.UID(object.Name)
	object.ResourceVersion = fmt.Sprint(w.version)
	object.CreationTimestamp = metav1.NewTime(w.now.Truncate(time.Second))
	w.objects = append(w.objects, object)
	w.unseen = append(w.unseen, func() { w.s.observe(object, time.Time{}) })
	return object
}

func (w *world) remove(uid types.UID) {
	for i, object := range w.objects {
		if object.UID == uid {
			w.objects = append(w.objects[:i:i], w.objects[i+1:]...)
			w.unseen = append(w.unseen, func() { w.s.forget(uid) })
			return
		}
	}
}

// takeTurns processes up to n keys as the controller does.
func (w *world) takeTurns(n int) {
	for range n {
		for _, key := range w.s.takeDue() {
			if !slices.Contains(w.queue, key) { // equal keys merge in the real queue
				w.queue = append(w.queue, key)
			}
		}
		if len(w.queue) == 0 {
			return
		}
		key := w.queue[0]
		w.queue = w.queue[1:]
		wait, ok := w.s.begin(key, w.now)
		switch {
		case !ok:
		case wait > 0, w.turn(key):
			w.waiting = append(w.waiting, key)
		default:
			w.s.end(key, w.now)
		}
	}
}

func (w *world) turn(key Key) (failed bool) {
	for _, object := range w.s.view(key, w.now).surplus {
		if w.failing {
			return true
		}
		w.remove(object.UID)
		w.s.forget(object.UID)
	}
	if w.rnd.IntN(3) == 0 {
		w.event() // while the driver is asked
	}
	if w.failing {
		return true
	}
	v := w.s.view(key, w.now)
	if !v.desired {
		return false
	}
	if object := plan(v, testIdentity, bytes(1)); object != nil && object.UID == "" {
		created := w.put(object)
		if w.rnd.IntN(2) == 0 {
			w.showAll() // the watch is faster than the answer
		}
		w.s.observe(created, w.now.Add(ownWriteTTL))
	}
	return false
}

// The cache has version 10 and an own write has returned version 20.
func TestRelistedObjectReplacesAnyVersion(t *testing.T) {
	t.Parallel()
	at := func(version string) *storagev1.CSIStorageCapacity {
		return &storagev1.CSIStorageCapacity{UID: "uid", ResourceVersion: version}
	}
	for name, tc := range map[string]struct{ shown, want string }{
		"the watch lags":                 {"15", "20"},
		"a restore has undone the write": {"10", "10"},
		"a restore has undone much more": {"5", "5"},
	} {
		s := newState(time.Minute)
		s.observe(at("20"), time.Now().Add(ownWriteTTL))
		s.observeUpdate(at("10"), at(tc.shown))
		if got := s.byUID["uid"].objects[0].ResourceVersion; got != tc.want {
			t.Errorf("%s: version %s, want %s", name, got, tc.want)
		}
	}
}

// Each case observes versions of objects and checks the view of the pair.
func TestView(t *testing.T) {
	t.Parallel()
	key := Key{Class: "fast", Segment: zone("a")}
	now := time.Unix(1000, 0)
	version := func(name, resourceVersion string) *storagev1.CSIStorageCapacity {
		object := published("fast", zone("a"), 1)
		object.Name, object.UID, object.ResourceVersion = name, types.UID("uid-"+name), resourceVersion
		object.CreationTimestamp = metav1.NewTime(now)
		return object
	}
	terminating := func() *storagev1.CSIStorageCapacity {
		object := version("x", "1")
		at := metav1.NewTime(now)
		object.DeletionTimestamp = &at
		return object
	}
	shown, until := time.Time{}, now.Add(ownWriteTTL)
	type seen struct {
		Object  string // name@version of the one that stands for the pair
		Surplus []string
	}
	for name, tc := range map[string]struct {
		steps      func(s *state)
		want       seen
		wantCounts counts
	}{
		"nothing there": {func(*state) {}, seen{}, counts{1, 0, 0}},
		"created":       {func(s *state) { s.observe(version("x", "1"), until) }, seen{Object: "x@1"}, counts{1, 1, 0}},
		"created, shown": {func(s *state) { s.observe(version("x", "1"), until); s.observe(version("x", "1"), shown) },
			seen{Object: "x@1"}, counts{1, 1, 0}},
		"shown, created": {func(s *state) { s.observe(version("x", "2"), shown); s.observe(version("x", "1"), until) },
			seen{Object: "x@2"}, counts{1, 1, 0}},
		"created long ago and never shown": {func(s *state) { s.observe(version("x", "1"), now.Add(-1)) }, seen{}, counts{1, 0, 0}},
		"updated": {func(s *state) { s.observe(version("x", "1"), shown); s.observe(version("x", "2"), until) },
			seen{Object: "x@2"}, counts{1, 1, 0}},
		"updated, and the watch is slow": {func(s *state) {
			s.observe(version("x", "9"), until)
			s.observe(version("x", "10"), until)
			s.observe(version("x", "9"), shown)
		}, seen{Object: "x@10"}, counts{1, 1, 0}},
		"updated without a change": {func(s *state) { s.observe(version("x", "1"), shown); s.observe(version("x", "1"), now.Add(-1)) },
			seen{Object: "x@1"}, counts{1, 1, 0}},
		"being deleted": {func(s *state) { s.observe(terminating(), shown) }, seen{}, counts{1, 0, 1}},
		"begins to be": {func(s *state) {
			s.observe(version("x", "1"), shown)
			o := terminating()
			o.ResourceVersion = "2"
			s.observe(o, shown)
		}, seen{}, counts{1, 0, 1}},
		"two": {func(s *state) { s.observe(version("z", "1"), shown); s.observe(version("x", "2"), shown) },
			seen{Object: "x@2", Surplus: []string{"z"}}, counts{1, 1, 1}},
		"two, the older one is the second by name": {func(s *state) {
			s.observe(version("x", "1"), shown)
			older := version("z", "2")
			older.CreationTimestamp = metav1.NewTime(now.Add(-time.Hour))
			s.observe(older, shown)
		}, seen{Object: "z@2", Surplus: []string{"x"}}, counts{1, 1, 1}},
		"not deleted yet when wanted again": {func(s *state) {
			s.observe(version("x", "1"), shown)
			s.removeClass("fast")
			s.setClass("fast", nil)
		}, seen{Object: "x@1"}, counts{1, 1, 0}},
		"moves to another pair": {func(s *state) {
			s.observe(version("x", "1"), shown)
			moved := version("x", "2")
			moved.StorageClassName = "other"
			s.observe(moved, shown)
		}, seen{}, counts{1, 0, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newState(time.Minute)
			s.changeSegments([]topology.Segment{zone("a")}, nil)
			s.setClass("fast", nil)
			s.takeDue()
			tc.steps(s)
			checkState(t, s)
			v := s.view(key, now)
			got := seen{}
			if v.object != nil {
				got.Object = v.object.Name + "@" + v.object.ResourceVersion
			}
			for _, object := range v.surplus {
				got.Surplus = append(got.Surplus, object.Name)
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("seen (-want +got):\n%s", diff)
			}
			if s.counts != tc.wantCounts {
				t.Errorf("counts %+v, want %+v", s.counts, tc.wantCounts)
			}
			checkState(t, s)
		})
	}
}

func TestWhenAPairIsDue(t *testing.T) {
	t.Parallel()
	key := Key{Class: "fast", Segment: zone("a")}
	s := newState(time.Minute)
	s.changeSegments([]topology.Segment{zone("a")}, nil)
	s.setClass("fast", nil)
	now := time.Unix(1000, 0)
	begins := func(what string, now time.Time, wantDue bool) {
		t.Helper()
		if wait, ok := s.begin(key, now); !ok || (wait <= 0) != wantDue || wait > time.Minute {
			t.Errorf("%s: wait %s, %v, want due: %v", what, wait, ok, wantDue)
		}
	}
	begins("new", now, true)
	begins("it has failed", now, true)
	s.end(key, now)
	begins("left over from the back-off", now, false)
	begins("polled", now.Add(time.Minute), true)
	s.refreshClass("fast")
	s.end(key, now.Add(time.Minute))
	begins("refreshed while a worker had it", now.Add(time.Minute), true)
	s.end(key, now.Add(time.Minute))
	begins("polled too early", now.Add(time.Minute*2-1), false)
	s.refreshClass("fast")
	begins("refreshed", now.Add(time.Minute*2-1), true)
	s.removeClass("fast")
	if _, ok := s.begin(key, now); ok || len(s.pairs) != 0 {
		t.Errorf("%d pairs are left, want none", len(s.pairs))
	}
}

// Creating or deleting a volume refreshes the pairs that share its capacity.
func TestRefreshAfterVolumes(t *testing.T) {
	t.Parallel()
	term := func(pairs ...string) corev1.NodeSelectorTerm {
		var term corev1.NodeSelectorTerm
		for i := 0; i < len(pairs); i += 2 {
			term.MatchExpressions = append(term.MatchExpressions,
				corev1.NodeSelectorRequirement{Key: pairs[i], Operator: corev1.NodeSelectorOpIn, Values: []string{pairs[i+1]}})
		}
		return term
	}
	affinity := func(terms ...corev1.NodeSelectorTerm) *corev1.VolumeNodeAffinity {
		return &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
	}
	fast := []string{"fast host=1,zone=a", "fast host=2,zone=a", "fast host=3,zone=b"}
	for name, tc := range map[string]struct {
		work func(c *Controller)
		want []string
	}{
		"created with the affinity of a segment": {func(c *Controller) { c.VolumeCreated("fast", affinity(term("zone", "a", "host", "1"))) },
			[]string{"fast host=1,zone=a", "slow host=1,zone=a"}},
		"deleted with the affinity of a segment": {func(c *Controller) { c.VolumeDeleted("fast", affinity(term("host", "3", "zone", "b"))) },
			[]string{"fast host=3,zone=b", "slow host=3,zone=b"}},
		"an affinity that is wider than a segment": {func(c *Controller) { c.VolumeCreated("fast", affinity(term("zone", "a"))) },
			[]string{"fast host=1,zone=a", "fast host=2,zone=a", "slow host=1,zone=a", "slow host=2,zone=a"}},
		"two terms": {func(c *Controller) {
			c.VolumeCreated("fast", affinity(term("zone", "a", "host", "1"), term("zone", "b", "host", "3")))
		},
			[]string{"fast host=1,zone=a", "fast host=3,zone=b", "slow host=1,zone=a", "slow host=3,zone=b"}},
		"created without affinity":         {func(c *Controller) { c.VolumeCreated("fast", nil) }, fast},
		"deleted without affinity":         {func(c *Controller) { c.VolumeDeleted("fast", nil) }, fast},
		"an affinity without terms":        {func(c *Controller) { c.VolumeDeleted("fast", affinity()) }, fast},
		"an affinity without requirements": {func(c *Controller) { c.VolumeDeleted("fast", &corev1.VolumeNodeAffinity{}) }, fast},
		"a term that names no segment":     {func(c *Controller) { c.VolumeCreated("fast", affinity(term("rack", "7"))) }, fast},
		"pairs that never go together":     {func(c *Controller) { c.VolumeCreated("fast", affinity(term("zone", "a", "host", "3"))) }, fast},
		"an unusable term among others": {func(c *Controller) {
			unusable := term("zone", "a")
			unusable.MatchExpressions[0].Operator = corev1.NodeSelectorOpExists
			c.VolumeCreated("fast", affinity(unusable, term("zone", "b", "host", "3")))
		}, []string{"fast host=3,zone=b", "slow host=3,zone=b"}},
		"failed":                     {func(c *Controller) { c.CreateFailed("fast") }, fast},
		"failed for a foreign class": {func(c *Controller) { c.CreateFailed("other") }, nil},
		"created without class":      {func(c *Controller) { c.VolumeCreated("", nil) }, nil},
		"many at once": {func(c *Controller) {
			for range 100 {
				c.VolumeCreated("fast", affinity(term("zone", "b", "host", "3")))
			}
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, s *stage) {
				s.classes.classes["slow"] = lateClass("slow")
				s.segments.set = map[topology.Segment]bool{place("a", "1"): true, place("a", "2"): true, place("b", "3"): true}
				s.run()
				s.driver.taken()
				tc.work(s.controller)
				s.settle()
				got := s.driver.taken()
				if name == "many at once" {
					// Two pairs; the one that was with the worker when the rest came is asked for twice.
					if len(got) < 2 || len(got) > 4 {
						t.Errorf("%d calls for 100 volumes, want each of two pairs once, or twice", len(got))
					}
					return
				}
				if diff := cmp.Diff(tc.want, got, equateEmpty); diff != "" {
					t.Errorf("driver calls (-want +got):\n%s", diff)
				}
			})
		})
	}
}

// checkState compares what the state keeps incrementally with what follows from its parts.
func (s *stage) checkState() {
	s.t.Helper()
	s.controller.mu.Lock()
	defer s.controller.mu.Unlock()
	checkState(s.t, s.controller.state)
}

func checkState(t *testing.T, s *state) {
	t.Helper()
	want := counts{}
	desired, objects := 0, 0
	for segment := range s.segments {
		for class, terms := range s.classes {
			if !allowed(terms, segment) {
				continue
			}
			want.goal++
			if it := s.pairs[Key{Class: class, Segment: segment}]; it == nil || !it.desired {
				t.Errorf("the pair of %s and %s is not desired", class, segment)
			}
		}
	}
	for key, it := range s.pairs {
		if it.key != key {
			t.Errorf("item %s is kept as %s", it.key, key)
		}
		if it.desired {
			desired++
		} else if len(it.objects) == 0 {
			t.Errorf("item %s is kept for nothing", key)
		}
		for _, o := range it.objects {
			objects++
			if s.byUID[o.UID] != it {
				t.Errorf("object %s is not found by its UID", o.Name)
			}
			if o.CSIStorageCapacity == it.current() {
				want.current++
			} else {
				want.obsolete++
			}
		}
	}
	if s.counts != want {
		t.Errorf("counts %+v, want %+v", s.counts, want)
	}
	if desired != want.goal {
		t.Errorf("%d items are desired, want %d", desired, want.goal)
	}
	if objects != len(s.byUID) {
		t.Errorf("%d UIDs are known, want %d", len(s.byUID), objects)
	}
}
