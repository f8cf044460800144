package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func inDirectory(pv string) answer {
	return answer{edit: func(v *csi.Volume) { v.VolumeId = "server#default/logs#" + pv }}
}

// claimTwice gives claim "logs" a volume, deletes the claim, and creates it again. Its first PersistentVolume is
// pvc-uid-of-logs and is not released yet; the second is pvc-again.
func (w *world) claimTwice(subDir string, second ...answer) {
	w.recreateClass(func(class *storagev1.StorageClass) { class.Parameters = map[string]string{"subDir": subDir} })
	w.driver.answers(inDirectory("pvc-uid-of-logs"))
	w.claim("logs")
	w.pass(0)
	w.bind("logs")
	w.remove(w.live("logs"))
	w.driver.answers(second...)
	w.put(fixture.Claim("logs").UID("again").Class("fast").For(driverName).Obj())
	w.pass(0)
}

func TestDeletionWaitsForClaimOfSameName(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		subDir string
		second []answer
		waits  bool
	}{
		"with a PersistentVolume":   {"${pvc.metadata.name}", []answer{inDirectory("pvc-again")}, true},
		"while the driver is at it": {"${pvc.metadata.name}", always(aborted), true},
		"not while it fails":        {"${pvc.metadata.name}", append([]answer{away}, always(exhausted)...), false},
		"not in its own directory":  {"${pvc.metadata.name}/${pv.metadata.name}", []answer{inDirectory("pvc-again")}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.claimTwice(tc.subDir, tc.second...)
				w.phase("pvc-uid-of-logs", corev1.VolumeReleased)
				w.pass(time.Hour)
				told := len(w.events.having("VolumeFailedDelete", "same directory as PersistentVolume pvc-again")) > 0
				if waits := len(w.driver.deleteCalls()) == 0; waits != tc.waits || told != tc.waits {
					t.Errorf("deleted %v, events %v", w.driver.deleteCalls(), w.events.having("Warning"))
				}
			})
		})
	}
}

func TestSharedDirectoryFollowsItsLastUser(t *testing.T) {
	t.Parallel()
	for policy, want := range map[corev1.PersistentVolumeReclaimPolicy]struct{ deleted, reports int }{
		corev1.PersistentVolumeReclaimDelete: {deleted: 2},
		corev1.PersistentVolumeReclaimRetain: {reports: 1},
	} {
		t.Run(string(policy), func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.claimTwice("${pvc.metadata.name}", inDirectory("pvc-again"))
				w.phase("pvc-uid-of-logs", corev1.VolumeReleased)
				w.pass(time.Hour)
				w.remove(w.live("logs"))
				second := w.pv("pvc-again")
				second.Spec.PersistentVolumeReclaimPolicy, second.Status.Phase = policy, corev1.VolumeReleased
				w.put(second)
				w.pass(time.Second)
				reports := int(counted(t, w.c.metrics.reported.WithLabelValues(string(provisioning.ReportShared))))
				if len(w.driver.deleteCalls()) != want.deleted || reports != want.reports || w.pv("pvc-uid-of-logs") != nil {
					t.Errorf("deleted %v, %d reports, first PersistentVolume %v", w.driver.deleteCalls(), reports, w.pv("pvc-uid-of-logs"))
				}
				if len(w.events.having("Warning VolumeKept", "server#default/logs#pvc-uid-of-logs")) != want.reports {
					t.Errorf("events %v", w.events.having("Warning"))
				}
			})
		})
	}
}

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
