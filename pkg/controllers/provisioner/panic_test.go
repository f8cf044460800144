package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// panicking is an Observer that panics for the first created volume.
type panicking struct{ done bool }

func (p *panicking) CreateFailed(string)                              {}
func (p *panicking) VolumeDeleted(string, *corev1.VolumeNodeAffinity) {}

func (p *panicking) VolumeCreated(string, *corev1.VolumeNodeAffinity) {
	if !p.done {
		p.done = true
		panic("observer")
	}
}

// panicOnce panics in the first request with the verb for a PersistentVolume.
func panicOnce(verb string) func(string, string, string) error {
	done := false
	return func(v, resource, _ string) error {
		if v == verb && resource == "persistentvolumes" && !done {
			done = true
			panic("client")
		}
		return nil
	}
}

// unlocked checks that no call is running and that no lock of a volume is held.
func (w *world) unlocked() {
	w.Helper()
	for _, uid := range w.c.states.Where(anyState) {
		if _, calling := w.c.states.Get(uid).(provisioning.Creating); calling {
			w.Errorf("a call is running for %q", uid)
		}
		release, ok := w.c.locks.Try(func() {}, w.c.lockName(uid))
		if !ok {
			w.Errorf("the lock for the volume of %q is held", uid)
			continue
		}
		release()
	}
}

// After a panic at any point the process continues, and so does the claim. If the claim is deleted meanwhile, the state of a volume that
// may exist is kept. Here it is not recorded in a Lease.
func TestPanicKeepsVolume(t *testing.T) {
	t.Parallel()
	inDriver := func(*setup) func(w *world) {
		return func(w *world) { w.driver.answers(answer{edit: func(*csi.Volume) { panic("driver") }}) }
	}
	inMetrics := func(cfg *setup) func(w *world) {
		cfg.Observer = &panicking{}
		return func(*world) {}
	}
	inSave := func(*setup) func(w *world) {
		return func(w *world) { w.api.failing(panicOnce("create")) }
	}
	for name, prepare := range map[string]func(*setup) func(w *world){
		"in the call": inDriver, "after the answer": inMetrics, "while the PersistentVolume is saved": inSave,
	} {
		t.Run(name+", and the claim stays", func(t *testing.T) {
			var begin func(w *world)
			inWorld(t, func(cfg *setup) {
				withoutRecords(cfg)
				begin = prepare(cfg)
			}, func(t *testing.T, w *world) {
				begin(w)
				w.claim("c")
				w.pass(10 * time.Millisecond)
				w.unlocked()
				if !w.inLog("Panic recovered") {
					t.Error("nothing has panicked")
				}
				w.pass(time.Minute)
				w.unlocked()
				if w.pv("pvc-uid-of-c") == nil {
					t.Error("the claim has no PersistentVolume")
				}
			})
		})
		t.Run(name+", and the claim goes", func(t *testing.T) {
			var begin func(w *world)
			inWorld(t, func(cfg *setup) {
				withoutRecords(cfg)
				begin = prepare(cfg)
			}, func(t *testing.T, w *world) {
				begin(w)
				claim := w.claim("c")
				w.pass(10 * time.Millisecond)
				w.remove(claim)
				w.pass(time.Minute)
				w.unlocked()
				// After it is saved, Kubernetes releases it, and the deleter deletes it.
				if w.driver.volumeCount() != 0 && w.pv("pvc-uid-of-c") == nil {
					t.Error("the volume is forgotten")
				}
			})
		})
	}
}

// A panic releases the place under --max-creates-per-source, so that the next claim does not wait forever.
func TestPanicReleasesLimit(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.MaxCreatesPerSource, cfg.RetryStart = 1, time.Hour; cfg.RetryMax = time.Hour }, func(t *testing.T, w *world) {
		w.driver.answers(answer{after: time.Second, edit: func(*csi.Volume) { panic("driver") }})
		w.origin("src")
		w.clone("c", "src")
		w.pass(100 * time.Millisecond)
		w.clone("d", "src")
		w.pass(time.Minute)
		w.unlocked()
		if w.pv("pvc-uid-of-d") == nil {
			t.Error("the claim that waited for its place has no PersistentVolume")
		}
	})
}

// The deletion of a volume continues after a panic.
func TestPanicKeepsDeletion(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.api.failing(panicOnce("delete"))
		w.put(released().Obj())
		w.pass(10 * time.Millisecond)
		w.unlocked()
		if !w.inLog("Panic recovered") {
			t.Error("nothing has panicked")
		}
		w.pass(time.Minute)
		if w.pv("pv") != nil {
			t.Error("the PersistentVolume is still there")
		}
	})
}
