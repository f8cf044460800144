package capacity

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/topology"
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
		return &storagev1.CSIStorageCapacity{ObjectMeta: metav1.ObjectMeta{UID: "uid", ResourceVersion: version}}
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
