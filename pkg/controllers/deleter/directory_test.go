package deleter

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// inDirectory returns the PersistentVolume as the NFS driver describes it, in the directory that all these share.
func inDirectory(b *fixture.PVBuilder) *corev1.PersistentVolume {
	pv := b.Obj()
	pv.Spec.CSI.VolumeHandle = "nas#export#team#" + pv.Name
	pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "/export", "subdir": "team"}
	return pv
}

func TestLastVolumeDeletesTheDirectory(t *testing.T) {
	inWorld(t, func(w *world) {
		const neighbours = 20
		for i := range neighbours {
			w.add(inDirectory(released(fmt.Sprint("bound-", i)).Phase(corev1.VolumeBound)))
		}
		w.add(inDirectory(released("first").DeletionSecret("default", "unread")))
		w.start()
		w.wantPV("first", false)
		w.wantEvents(1, "Normal VolumeKept", "nas/export/team")
		w.wantEvents(1)
		w.wantRequests(2, "get", "persistentvolumes") // itself and one neighbour
		w.wantRequests(0, "get", "secrets")
		for i := range neighbours {
			w.wantCalls(0)
			w.update(inDirectory(released(fmt.Sprint("bound-", i))))
		}
		w.wantCalls(1)
		w.wantEvents(0, "Warning")
	})
}

// The volumes are released in a random order while the first are being removed, and the process stops meanwhile.
func TestVolumesThatAreDueTogetherDeleteTheirDirectoryOnce(t *testing.T) {
	t.Parallel()
	for seed := range uint64(10) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			inWorld(t, func(w *world) {
				random := rand.New(rand.NewPCG(seed, 0))
				var names []string
				for _, i := range random.Perm(30) {
					names = append(names, fmt.Sprint("pv-", i))
					w.add(inDirectory(released(fmt.Sprint("pv-", i)).Phase(corev1.VolumeBound)))
				}
				left := func() int {
					return len(slices.DeleteFunc(slices.Clone(names), func(name string) bool { return w.pv(name) == nil }))
				}
				w.answer = func(string) error {
					if n := left(); n != 1 {
						w.Errorf("DeleteVolume while %d PersistentVolumes exist", n)
					}
					return nil
				}
				accept := w.refuse("patch", "persistentvolumes", errors.New("no connection"))
				w.start()
				stopAt := random.IntN(len(names))
				for i, name := range names {
					if i == stopAt { // some PersistentVolumes are terminating, and still have the finalizer
						w.stop()
						accept()
						w.start()
					}
					w.check(w.client.Tracker().Update(pvResource, inDirectory(released(name)), ""))
				}
				w.pass(time.Minute)
				if w.wantCalls(1); left() != 0 {
					w.Errorf("%d PersistentVolumes are left", left())
				}
			})
		})
	}
}

// A PersistentVolume whose volume is deleted already would not delete the directory that a later claim has made again.
func TestNoHandOverToAVolumeThatIsDeleted(t *testing.T) {
	inWorld(t, func(w *world) {
		var stuck atomic.Bool
		stuck.Store(true)
		w.client.PrependReactor("delete", "persistentvolumes", func(a clienttesting.Action) (bool, runtime.Object, error) {
			return stuck.Load() && a.(clienttesting.DeleteAction).GetName() == "z", nil, errors.New("no connection")
		})
		w.add(inDirectory(released("z")))
		w.start()
		w.add(inDirectory(released("a")))
		stuck.Store(false)
		w.pass(time.Minute)
		w.wantCalls(2)
	})
}

// The PersistentVolume changes during or after a call that gets no answer, so that the call is never repeated.
func TestClaimStopsWaitingForACallThatIsNotRepeated(t *testing.T) {
	t.Parallel()
	const timeout = 10 * time.Second
	for name, change := range map[string]func(*corev1.PersistentVolume){
		"Retain is set": func(pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		},
		"it is bound again":           func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeBound },
		"another provisioner gets it": func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnProvisionedBy] = "other" },
		"it is replaced while the watch is down": func(pv *corev1.PersistentVolume) {
			pv.UID, pv.Status.Phase = "restored", corev1.VolumeAvailable
		},
	} {
		for when, changedAt := range map[string]time.Duration{"during": timeout / 2, "after": timeout + time.Second/2} {
			t.Run(fmt.Sprintf("%s %s the call", name, when), func(t *testing.T) {
				inWorld(t, func(w *world) {
					w.script([]reply{{timeout, codes.DeadlineExceeded}})
					w.add(inDirectory(released("pv")))
					w.start()
					requested := w.controller.reader.VolumeOf(inDirectory(released("new")))
					awaited := func() string {
						doomed, _ := w.controller.deletions.Await("claim", requested, nil, func(types.UID) {})
						return doomed
					}
					w.pass(changedAt)
					changed := w.pv("pv")
					change(changed)
					w.update(changed)

					if w.pass(19*timeout - changedAt - time.Second); awaited() != "pv" {
						w.Error("the claim does not wait for 18 timeouts after the call was cut off")
					}
					if w.pass(2 * time.Second); awaited() != "" {
						w.Error("the claim still waits, more than 18 timeouts after the last call")
					}
					w.wantCalls(1)
				})
			})
		}
	}
}

func TestOutdatedCacheHandsNoDirectoryOver(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(inDirectory(released("pv")), inDirectory(released("gone").Phase(corev1.VolumeBound)))
		w.fillAndFreeze()
		w.remove("gone")
		w.start()
		w.pass(time.Minute)
		w.wantPV("pv", true)
		w.wantEvents(0)
	})
}

func TestNeighbourThatOnlyTheListShowsKeepsTheDirectory(t *testing.T) {
	inWorld(t, func(w *world) {
		w.takeover = true
		w.add(inDirectory(released("pv")))
		w.fillAndFreeze()
		w.add(inDirectory(released("unseen").Phase(corev1.VolumeBound)))
		w.start()
		w.pass(time.Minute)
		w.wantCalls(0)
	})
}

func TestSuccessWithoutTheSecretIsTold(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(fixture.Secret("default", "there", nil), released("a").DeletionSecret("default", "there").Obj(), released("b").Obj())
		w.add(released("pv").DeletionSecret("default", "gone").Obj())
		w.start()
		w.wantCalls(3)
		w.wantEvents(1, "Warning VolumeFailedDelete", "default/gone", "handle-pv")
		w.wantEvents(1)
	})
}
