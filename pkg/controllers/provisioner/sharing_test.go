package provisioner

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// An update of the driver has changed its topology key, while a record still delays the deletion of a bound volume.
func TestFinishedOperationSurvivesNewTopologyKey(t *testing.T) {
	inWorld(t, func(cfg *setup) {
		onNode(cfg)
		new(zones).use(cfg)
		cfg.Settings.Identity = "1-2-" + driverName + "-here"
	}, func(t *testing.T, w *world) {
		w.driver.answers(timedOut, madeIn("here"))
		w.claimOn("here")
		w.pass(2 * time.Second)
		w.bind("c")
		w.die()
		node := *w.cfg.Node
		node.Topology = topology.SegmentOf(map[string]string{"new-key": "here"}).CSI()
		w.cfg.Node = &node
		w.start()
		w.pass(time.Hour)
		if w.calls(0, 1); len(w.driver.deleteCalls()) != 0 || w.leaseOf("c") != nil {
			t.Errorf("deleted %v, Lease %v", w.driver.deleteCalls(), w.leaseOf("c"))
		}
	})
}

func TestOrphanDoesNotHoldBackAnotherVolume(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(always(away)...)
		claim := w.claim("c")
		w.pass(0)
		w.remove(claim)
		w.put(fixture.PV("static").ProvisionedBy(driverName).BoundTo(claim).Phase(corev1.VolumeReleased).Obj())
		if w.pass(time.Second); len(w.driver.deleteCalls()) != 1 || !w.recorded("c") {
			t.Errorf("deleted %v, Lease %v", w.driver.deleteCalls(), w.leaseOf("c"))
		}
	})
}
