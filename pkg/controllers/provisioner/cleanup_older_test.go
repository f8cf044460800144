package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const olderPath = "/existing"

// olderVolume is the response of a driver that returns the path of its class, after a second.
var olderVolume = answer{after: time.Second, edit: func(v *csi.Volume) { v.VolumeId = olderPath }}

func pathClass() *fixture.ClassBuilder {
	return plainClass().UID("class-1").Parameter("path", olderPath)
}

// failFirstCall gives claim c an open operation, whose further calls get that response.
func (w *world) failFirstCall(class *fixture.ClassBuilder, then answer) {
	w.put(class.Obj())
	w.pass(0) // A late event of the class would end the claim's backoff.
	w.driver.answers(append([]answer{away}, always(then)...)...)
	w.claim("c")
	w.pass(0)
}

func (w *world) expectOlderVolumeKept() {
	w.Helper()
	w.pass(10 * time.Minute)
	if w.c.instance.Owns(w.pv(pvOfC)) {
		w.Error("the volume has a PersistentVolume")
	}
	if w.leaseOf("c") != nil {
		w.Error("the operation has not ended")
	}
	w.deletes(0, false)
	w.reports(provisioning.ReportShared, 1)
	w.wantTold(1, "Look for it", olderPath)
	w.wantTold(0, "Look for it", "delete")
}

func TestOrphanKeepsAVolumeThatMayBeOlder(t *testing.T) {
	t.Parallel()
	orphanings := map[string]func(*world){
		"deleted":     func(w *world) { w.remove(w.live("c")) },
		"terminating": func(w *world) { w.terminate("c") },
		"bound to a static volume": func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = "static" })
		},
		"deleted, which a new leader's cache doesn't show": func(w *world) {
			w.api.fallBehind()
			w.remove(w.live("c"))
		},
	}
	for size, response := range map[string]answer{"fitting": olderVolume, "too small": tooSmall(olderPath)} {
		for name, orphan := range orphanings {
			t.Run(size+", "+name, func(t *testing.T) {
				inBothProcesses(t, nil, func(_ *testing.T, w *world, meanwhile func()) {
					w.failFirstCall(pathClass(), response)
					orphan(w)
					meanwhile()
					w.expectOlderVolumeKept()
				})
			})
		}
	}
}

func TestRejectedVolumeThatMayBeOlderIsKept(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.api.failing(refuseWrites("persistentvolumes"))
		w.failFirstCall(pathClass(), olderVolume)
		w.pass(time.Minute)
		w.remove(w.live("c"))
		w.expectOlderVolumeKept()
	})
}

func TestOlderVolumeOfARetainingClassGetsItsPV(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.failFirstCall(pathClass().Policy(corev1.PersistentVolumeReclaimRetain), olderVolume)
		w.remove(w.live("c"))
		w.pass(time.Minute)

		if w.pv(pvOfC) == nil {
			t.Error("there is no PersistentVolume")
		}
		w.reports(provisioning.ReportRetained, 1)
		w.wantTold(0, "To delete")
	})
}

func TestOlderVolumeOfAFirstCallIsKept(t *testing.T) {
	t.Parallel()
	for name, lags := range map[string]bool{"the cache shows the deletion": false, "the watch lags": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.put(pathClass().Obj())
				w.driver.answers(olderVolume)
				claim := w.claim("c")
				w.pass(0)

				w.api.lag(lags)
				w.remove(claim)
				w.expectOlderVolumeKept()
			})
		})
	}
}

func TestVolumeNamedByItsClassIsStillDeleted(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.failFirstCall(pathClass(), olderVolume)
		w.pass(time.Minute)
		w.bind("c")

		w.remove(w.live("c"))
		w.pass(time.Minute)
		w.phase(pvOfC, corev1.VolumeReleased)
		w.pass(time.Second)

		w.deletes(1, false)
		w.reports(provisioning.ReportShared, 0)
	})
}

func onHost(name string) []*csi.Topology {
	return []*csi.Topology{{Segments: map[string]string{"host": name}}}
}

// olderPVOfOtherNode returns the PersistentVolume that node "there" has created for the claim.
func olderPVOfOtherNode(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	pv := fixture.PV(pvOfC).ProvisionedBy(driverName).Handle(olderPath).BoundTo(claim).Obj()
	pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-" + driverName + "-there"}
	pv.Spec.NodeAffinity = topology.Affinity(onHost("there"))
	return pv
}

func TestNodeKeepsItsOlderVolumeWhenAnotherNodeServesTheClaim(t *testing.T) {
	inWorld(t, onNode, func(_ *testing.T, w *world) {
		w.put(pathClass().Obj())
		w.driver.answers(away, olderVolume)
		w.put(fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).SelectedNode("here").Obj())
		w.pass(0)
		w.put(olderPVOfOtherNode(w.live("c")))
		w.bind("c")

		w.expectOlderVolumeKept()
		w.wantTold(1, "On node here", olderPath)
	})
}

func TestReportAboutAPVNamesTheNodeOfItsVolume(t *testing.T) {
	inWorld(t, onNode, func(t *testing.T, w *world) {
		pv := olderPVOfOtherNode(fixture.Claim("c").Obj())
		w.c.ReportPV(t.Context(), pv, provisioning.ReportKept, provisioning.EventUnboundPVDeleted(olderPath))
		w.wantTold(1, "VolumeKept", ": On node there")
		w.expectNamedReports(reportLabels(provisioning.ReportKept, pv.Name, pv.Spec.StorageClassName, ""))
	})
}

func TestTemplateLetsClaimsShareThePathOfTheirClass(t *testing.T) {
	inWorld(t, withTemplate, func(_ *testing.T, w *world) {
		w.put(pathClass().Obj())
		w.driver.answers(always(olderVolume)...)
		w.claim("first")
		w.claim("second")
		w.pass(time.Minute)
		w.wantTold(2, "ProvisioningSucceeded")
	})
}

// restartWithDeletionClient restarts the instance with a separate client for deletions, and returns it.
func (w *world) restartWithDeletionClient() *fake.Clientset {
	w.end()
	deletionClient := w.api.client(func() bool { return false })
	w.cfg.DeletionClient = deletionClient
	w.start()
	return deletionClient
}

// That is the default for a program that sets no BeforeSaveClient.
func TestClaimOfAnOlderVolumeIsReadWithTheDeletionClient(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		deletionClient := w.restartWithDeletionClient()

		w.put(pathClass().Obj())
		w.driver.answers(olderVolume)
		w.claim("c")
		w.pass(time.Minute)

		w.wantTold(1, "ProvisioningSucceeded")
		if got := deletionClient.Actions(); len(got) != 1 || !got[0].Matches("get", "persistentvolumeclaims") {
			t.Errorf("the deletion client has sent %v, want one read of the PVC", got)
		}
	})
}

func TestOlderVolumeIsNotSavedForANamesakeOfItsClaim(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.put(pathClass().Obj())
		w.driver.answers(olderVolume)
		claim := w.claim("c")
		w.pass(0)

		w.api.lag(true)
		w.remove(claim)
		w.put(fixture.Claim("c").UID("namesake").Obj())
		w.expectOlderVolumeKept()
	})
}

func TestReportSaysThatAKeptVolumeIsInherited(t *testing.T) {
	t.Parallel()
	for wayOut, class := range map[string]*fixture.ClassBuilder{
		"only if no PersistentVolume uses its data": pathClass(),
		"gives each volume its own directory":       plainClass().UID("class-1").Parameter("server", "nas").Parameter("subDir", "team"),
	} {
		t.Run(wayOut, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.failFirstCall(class, olderVolume)
				w.remove(w.live("c"))
				w.pass(time.Minute)
				w.wantTold(1, "A later PVC, such as the next one of this name, can inherit its files", wayOut)
			})
		})
	}
}
