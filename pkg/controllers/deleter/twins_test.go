package deleter

import (
	"fmt"
	goruntime "runtime"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// inBucket returns a released volume of a driver that gives all claims one handle.
func inBucket(name string) *fixture.PVBuilder {
	return released(name).Class("c").Handle("bucket").DeletionSecret("default", "keys")
}

func TestVolumesWithOneHandleDoNotPileUp(t *testing.T) {
	inWorld(t, func(w *world) {
		const pile = 2 * deleteguard.Crowd
		for i := range pile {
			w.add(inBucket(fmt.Sprint("old-", i)).Obj())
		}
		w.add(fixture.Secret("default", "keys", nil), inBucket("pv").Phase(corev1.VolumeBound).Obj())
		w.start()
		w.wantEvents(pile, "Normal VolumeKept", "PersistentVolume pv,")
		w.wantRequests(2*pile, "get", "persistentvolumes") // Each reads itself and one twin.
		w.wantCalls(0)
		w.editPV(releaseNow)
		w.wantCalls(1)
		w.wantEvents(0, "Warning")
	})
}

// The crowd is judged against the static volume at first.
func TestCrowdWithOneHandleFindsALaterTwin(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		twin   *fixture.PVBuilder
		within time.Duration
	}{
		"that takes over": {inBucket("later"), 5 * time.Minute},
		"that has Retain": {inBucket("later").Policy(retain), 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(released("static").Handle("bucket").Phase(corev1.VolumeBound).Obj())
				for i := range deleteguard.Crowd {
					w.add(inBucket(fmt.Sprint("old-", i)).Obj())
				}
				w.start()
				w.wantEvents(0, "VolumeKept")
				w.add(tc.twin.Phase(corev1.VolumeBound).Obj())
				w.pass(tc.within)
				w.wantEvents(deleteguard.Crowd, "Normal VolumeKept", "later")
				w.wantCalls(0)
			})
		})
	}
}

// The twin does not tell when it was released, so once it has left the cache, its delay seems to begin anew.
func TestTwinThatGoesDuringTheLastLookEndsTheWait(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		w.add(releasedAgo(released("pv").Handle("h"), 2*day), released("twin").Handle("h").Obj())
		removeTwin := sync.OnceFunc(func() {
			if err := w.client.Tracker().Delete(pvResource, "", "twin"); err != nil {
				w.Error(err)
				return
			}
			// The fake client holds a lock here, so synctest cannot wait for the event handler.
			for w.controller.states.get("uid-twin") != (state{}) {
				goruntime.Gosched()
			}
		})
		w.client.PrependReactor("get", "persistentvolumes", func(a clienttesting.Action) (bool, runtime.Object, error) {
			if get, ok := a.(clienttesting.GetAction); ok && get.GetName() == "pv" { // It is read after its twins.
				removeTwin()
			}
			return false, nil, nil
		})
		w.start()
		w.pass(day - time.Second)
		// The lock keeps the twin's own worker out of the story.
		release, _ := w.controller.locks.Try(func() {}, w.controller.settings.LockNames(w.pv("twin"))...)
		defer release()
		w.pass(time.Minute)
		w.wantCallsAt(day)
	})
}

func TestTwoTenantsWithOneShareNameEachDeleteTheirShare(t *testing.T) {
	inWorld(t, func(w *world) {
		for _, tenant := range []string{"a", "b"} {
			pv := released(tenant).Handle("group##data##"+tenant).DeletionSecret(tenant, "account").Obj()
			pv.Spec.CSI.VolumeAttributes = map[string]string{"shareName": "data"}
			w.add(pv)
		}
		w.start()
		w.wantCalls(2)
	})
}

// In whichever order their delays end, the only call is that of the volume which keeps most.
func TestFilesThatAreToBeRetainedAreNeitherErasedNorRenamed(t *testing.T) {
	t.Parallel()
	for _, delays := range [][3]string{{"0", "0", "0"}, {"0", "1h", "2h"}, {"0", "2h", "1h"}, {"1h", "0", "2h"}, {"2h", "1h", "0"}} {
		t.Run(fmt.Sprint(delays), func(t *testing.T) {
			inWorld(t, func(w *world) {
				for i, onDelete := range []string{"retain", "archive", "delete"} {
					pv := inDirectory(released(fmt.Sprint(i, "-", onDelete)).Annotation(wellknown.AnnDeleteDelay, delays[i]))
					pv.Spec.CSI.VolumeAttributes["onDelete"] = onDelete
					w.add(pv)
				}
				w.start()
				w.pass(2*time.Hour + time.Minute)
				if got := w.called(); !slices.Equal(got, []string{"nas#export#team#0-retain"}) {
					w.Errorf("DeleteVolume calls: %v", got)
				}
				w.wantEvents(2, "Normal VolumeKept")
			})
		})
	}
}

// The driver reads onDelete from the handle, so the attribute of a recreated PersistentVolume keeps nothing.
func TestVolumeWhoseHandleKeepsTheFilesGoesLast(t *testing.T) {
	t.Parallel()
	for _, onDelete := range []string{"retain", "archive"} {
		t.Run(onDelete, func(t *testing.T) {
			inWorld(t, func(w *world) {
				provisioned := inDirectory(released("provisioned"))
				provisioned.Spec.CSI.VolumeAttributes["onDelete"] = onDelete
				provisioned.Spec.CSI.VolumeHandle += "#" + onDelete
				w.add(provisioned)
				recreated := inDirectory(released("recreated").Annotation(wellknown.AnnDeleteDelay, "1h"))
				recreated.Spec.CSI.VolumeAttributes["onDelete"] = "retain"
				w.add(recreated)

				w.start()
				w.pass(time.Hour + time.Minute)
				if got := w.called(); !slices.Equal(got, []string{"nas#export#team#provisioned#" + onDelete}) {
					w.Errorf("DeleteVolume calls: %v", got)
				}
			})
		})
	}
}
