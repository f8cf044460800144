package deleter

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// deletedWhileAvailable changes pv as if an administrator had cleared its claimRef, and then deleted it.
func deletedWhileAvailable(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	pv.Status.Phase = corev1.VolumeAvailable
	pv.Spec.ClaimRef = nil
	pv.DeletionTimestamp = new(metav1.Now())
	return pv
}

func TestReportForADeletedAvailablePV(t *testing.T) {
	t.Parallel()
	disk := func(name string) *fixture.PVBuilder { return released(name).Handle("disk") }
	for name, tc := range map[string]struct {
		pv, other    *corev1.PersistentVolume
		kept, shared int
	}{
		"a disk":                         {pv: disk("pv").Obj(), kept: 1},
		"a Bound PV has the handle":      {pv: disk("pv").Obj(), other: disk("other").Phase(corev1.VolumeBound).Obj()},
		"an Available PV has the handle": {pv: disk("pv").Obj(), other: disk("other").Phase(corev1.VolumeAvailable).Obj(), kept: 1},
		"both are deleted together":      {pv: disk("pv").Obj(), other: deletedWhileAvailable(disk("other").Obj()), kept: 2},
		"its own directory":              {pv: inSubDir(released("pvc-1"), "pvc-1"), kept: 1},
		"the directory of a PVC's name":  {pv: inSubDir(released("pvc-1"), "data"), shared: 1},
		"a Bound PV has the directory":   {pv: inSubDir(released("pvc-1"), "data"), other: inSubDir(released("other").Phase(corev1.VolumeBound), "data")},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(deletedWhileAvailable(tc.pv))
				if tc.other != nil {
					w.add(tc.other)
				}
				w.start()
				w.pass(time.Minute)

				w.wantCalls(0)
				w.wantEvents(tc.kept, "reported as kept")
				w.wantEvents(tc.shared, "reported as shared", "A later PVC can get its directory")
			})
		})
	}
}

func TestDirectoryOfAVanishedPVIsReportedAsShared(t *testing.T) {
	inWorld(t, func(w *world) {
		w.recordsTake = time.Second
		pv := inSubDir(released("pvc-1"), "data")
		pv.Finalizers = nil
		w.add(pv)
		w.start()
		w.remove(pv.Name)
		w.pass(time.Minute)

		w.wantEvents(1, "reported as shared")
	})
}

// The PV outlasts its volume, and somebody reuses it meanwhile.
func TestErasedVolumeIsNotReported(t *testing.T) {
	t.Parallel()
	for name, reuse := range map[string]func(*world){
		"Available": func(w *world) { w.update(deletedWhileAvailable(w.pv("pv"))) },
		"Retain, and then Delete": func(w *world) {
			for _, policy := range []corev1.PersistentVolumeReclaimPolicy{retain, corev1.PersistentVolumeReclaimDelete} {
				w.editPV(func(pv *corev1.PersistentVolume) { pv.Spec.PersistentVolumeReclaimPolicy = policy })
				w.pass(time.Second)
			}
			w.remove("pv")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.refuse("delete", "persistentvolumes", errors.New("no connection"))
				w.add(released("pv").Obj())
				w.start()
				w.pass(time.Second)
				w.wantCalls(1)

				reuse(w)
				w.pass(time.Minute)
				w.wantEvents(0, "reported as")
			})
		})
	}
}

func TestDeletionWithoutItsSecretIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(fixture.Secret("default", "there", nil))
		w.add(released("a").Handle("a").DeletionSecret("default", "gone").Obj())
		w.add(released("b").Handle("b").DeletionSecret("default", "there").Obj())
		w.add(released("c").Handle("c").Class("deleted").Obj())
		w.start()
		w.pass(time.Minute)

		w.wantCalls(3)
		w.wantEvents(1, "reported as")
		w.wantEvents(1, "reported as no_secret", "default/gone", `volume "a"`)
	})
}
