package deleter

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/klog/v2/ktesting"
)

func TestLogSaysWhoseVolumeWasDeletedOrKept(t *testing.T) {
	t.Parallel()
	refuseRemoval := func(w *world, _ *corev1.PersistentVolume) {
		w.refuse("delete", "persistentvolumes", errors.New("no connection"))
	}
	for message, prepare := range map[string]func(*world, *corev1.PersistentVolume){
		"Deleted volume and PersistentVolume":              func(*world, *corev1.PersistentVolume) {},
		"DeleteVolume has succeeded without its secret":    func(*world, *corev1.PersistentVolume) {},
		"Deleted the volume, but cannot remove":            refuseRemoval,
		"its PersistentVolume is left to the next process": refuseRemoval,
		"Removing the PersistentVolume without its volume": func(w *world, _ *corev1.PersistentVolume) {
			w.add(inBucket("twin").Policy(retain).Obj())
		},
		"Removed the PersistentVolume without its volume": func(w *world, _ *corev1.PersistentVolume) {
			w.add(inBucket("twin").Phase(corev1.VolumeBound).Obj())
		},
		"Reported": func(_ *world, pv *corev1.PersistentVolume) {
			pv.Status.Phase = corev1.VolumeAvailable
			pv.Spec.ClaimRef.UID = ""
			pv.DeletionTimestamp = new(metav1.Now())
		},
	} {
		t.Run(message, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.logger = new(ktesting.NewLogger(w, ktesting.NewConfig(ktesting.BufferLogs(true), ktesting.Verbosity(0))))
				pv := inBucket("pv").Obj()
				prepare(w, pv)
				w.add(pv)
				w.start()
				w.stop()

				log := w.logger.GetSink().(ktesting.Underlier).GetBuffer().String()
				_, rest, _ := strings.Cut(log, message)
				line, _, _ := strings.Cut(rest, "\n")
				if want := `PVC="default/pv" PV="pv" volumeHandle="bucket"`; !strings.Contains(line, want) {
					w.Errorf("the message is followed by %q, want %s", line, want)
				}
			})
		})
	}
}
