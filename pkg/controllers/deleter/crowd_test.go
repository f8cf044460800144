package deleter

import (
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// The remembered holder is bound, and must give way to a volume that gets Retain.
func TestRetainedVolumeEndsTheDelaysOfACrowd(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = delayOfADay
		keeper := released("keeper").Phase(corev1.VolumeBound)
		w.add(inDirectory(keeper), inDirectory(released("z").Phase(corev1.VolumeBound)))
		for i := range 2 * deleteguard.Crowd {
			w.add(inDirectory(released(fmt.Sprint("pv-", i))))
		}
		w.start()
		w.wantEvents(0, "VolumeKept")
		w.update(inDirectory(keeper.Policy(retain)))
		w.pass(time.Minute)
		w.wantEvents(2*deleteguard.Crowd, "Normal VolumeKept", "keeper")
		w.wantCalls(0)
	})
}

func TestCrowdCostsOneReadOfATwinAfterATakeover(t *testing.T) {
	inWorld(t, func(w *world) {
		const volumes = 2 * deleteguard.Crowd
		w.takeover = true
		for i := range volumes {
			w.add(inDirectory(released(fmt.Sprint("due-", i))), inDirectory(released(fmt.Sprint("bound-", i)).Phase(corev1.VolumeBound)))
		}
		w.start()
		w.wantEvents(volumes, "Normal VolumeKept")
		w.wantRequests(2*volumes, "get", "persistentvolumes")
	})
}
