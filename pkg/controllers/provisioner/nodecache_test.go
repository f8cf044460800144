package provisioner

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The cache has dropped the Bound PV of another node, and doesn't get it back when its class begins to rebind.
func TestNodeRemembersTheVolumeOfADeletedClaim(t *testing.T) {
	inWorld(t, onNode, func(t *testing.T, w *world) {
		earlier := returning().UID("claim-of-old").For(driverName).SelectedNode("there").Bound("old")
		pv := fixture.PV("old").ProvisionedBy(driverName).Class("fast").BoundTo(earlier.Obj()).Obj()
		pv.Spec.NodeAffinity, pv.Status = affinity("there"), phaseNow(corev1.VolumeBound)
		w.api.putUnseen(pv)
		w.apply(earlier)
		w.remove(w.live("data"))
		w.pass(time.Second)

		w.put(rebindingClass().Obj())
		w.pass(time.Second)
		w.apply(returning().For(driverName).SelectedNode("here"))
		w.pass(time.Minute)
		w.wantGiven("nothing")

		w.changeOld(func(pv *corev1.PersistentVolume) { pv.Status = phaseNow(corev1.VolumeReleased) })
		if names := w.c.rebinder.UncachedNamesakes(w.live("data")); len(names) > 0 {
			t.Errorf("%s is remembered after its release", names)
		}
	})
}
