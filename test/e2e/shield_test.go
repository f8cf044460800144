package e2e

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func classOfADay() *fixture.ClassBuilder {
	return fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h")
}

// releaseShielded deletes the PVC of the data, and waits until its PV has the shield.
func (s *environment) releaseShielded(data userData) {
	s.t.Helper()
	s.release(data.pv)
	s.awaitPV(data.pv.Name, "has the shield", shield.Has)
}

func (s *environment) awaitNoShield(pv string) {
	s.t.Helper()
	s.awaitPV(pv, "has no shield", func(pv *corev1.PersistentVolume) bool { return !shield.Has(pv) })
}

// releaseAnnounced deletes the PVC of the data, and waits for the event of its delay, which follows the shield.
func (s *environment) releaseAnnounced(data userData) {
	s.t.Helper()
	s.release(data.pv)
	s.awaitPromise(data.pv.Name, 24*time.Hour)
}

// rescueAndDelete gets the data back with undelete, and then deletes its PVC, which must erase the volume.
func (s *environment) rescueAndDelete(data userData, claim *fixture.ClaimBuilder) {
	s.t.Helper()
	s.wantAnswer(s.Cluster.Kubeconfig(), "undelete data", 0, "reserved")
	s.Claim(s.t, claim)
	if _, pv := s.Bound(s.t, "data"); pv.Name != data.pv.Name {
		s.t.Fatalf("the PVC has %s, want %s", pv.Name, data.pv.Name)
	}
	s.wantIntact(data)
	s.DeleteClaim(s.t, "data")
	s.Empty(s.t)
}

func TestWaitingVolumeSurvivesARollback(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startLeader(controllerPod)
	class := s.Class(t, classOfADay())
	data := s.createAndFill("data", class)
	s.releaseAnnounced(data)

	s.bringOriginalBack()
	s.wantIntact(data)
	s.wantAnswer(s.Cluster.Kubeconfig(), "deleted", 0, "held")
	s.rescueAndDelete(data, fixture.Claim("data").Class(class))
}

func TestWaitingVolumeSurvivesBothSidecars(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	class := s.Class(t, classOfADay())
	data := s.createAndFill("data", class)
	s.releaseAnnounced(data)

	s.startOriginal()
	s.setDeleteDelay(class, "48h")
	s.awaitPromise(data.pv.Name, 48*time.Hour)
	s.originalPassesBy()
	s.wantIntact(data)

	s.setDeleteDelay(class, "0")
	s.Empty(t)
}

func TestWaitingVolumeOfANodeSurvivesARollback(t *testing.T) {
	t.Parallel()
	s := withTwoNodes(t, memdriver.Habits{})
	s.startOn(s.a, labelFilter)
	class := s.Class(t, classOfADay())
	data := s.fillOn(s.a, "data", class)
	s.releaseAnnounced(data)

	s.bringOriginalBack()
	s.wantIntact(data)
	s.rescueAndDelete(data, fixture.Claim("data").Class(class))
}

// Kubernetes restores migrated-to once the shield is gone. Until then, it must not give up on the PV.
func TestWaitingInTreeVolumeSurvivesARollback(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it needs a control plane of its own, because the driver's name is fixed")
	const plugin, driver = "kubernetes.io/cinder", "cinder.csi.openstack.org"
	s := &environment{t: t, World: sidecar.NewWorld(t, cluster.StartForTest(t, cluster.Options{}), memdriver.Config{Name: driver})}
	s.startLeader(controllerPod, "--delete-delay=24h")
	for _, name := range []string{"data", "due"} {
		pv := fixture.PV(name).Class("in-tree").Annotation(wellknown.AnnProvisionedBy, plugin).Obj()
		pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{Cinder: &corev1.CinderPersistentVolumeSource{VolumeID: name}}
		s.bindStatic(name, pv)
		s.releaseAnnounced(userData{pv: s.awaitPV(name, "is migrated", func(pv *corev1.PersistentVolume) bool {
			return pv.Annotations[wellknown.AnnMigratedTo] == driver && pv.Status.Phase == corev1.VolumeBound
		})})
	}
	awaitDeletion := func(name string) {
		await.Until(t, name+" is deleted", func() bool { return s.isErased(name) })
	}
	setReleaseTime(t, s.Client, "due", time.Now().Add(-25*time.Hour))
	awaitDeletion("due")

	s.bringOriginalBack()
	expect(t, !s.isErased("data"), "no call for the waiting volume", s.Driver.Calls("DeleteVolume"))
	s.wantAnswer(s.Cluster.Kubeconfig(), "undelete data", 0, "reserved")
	s.Claim(t, fixture.Claim("data").Class("in-tree"))
	s.Bound(t, "data")
	expect(t, !s.isErased("data"), "no call for the rescued volume", s.Driver.Calls("DeleteVolume"))
	s.DeleteClaim(t, "data")
	awaitDeletion("data")
}

// isErased reports whether DeleteVolume was called for the handle.
func (s *environment) isErased(handle string) bool {
	for _, call := range s.Driver.Calls("DeleteVolume") {
		if call.Key == handle {
			return true
		}
	}
	return false
}

func TestShieldOfAVolumeThatWasBoundByHandGoesAtTheStart(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	class := s.Class(t, classOfADay())
	data := s.createAndFill("data", class)
	s.releaseShielded(data)
	s.killIdle()
	s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" })
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantRebound(data)

	s.startInPod()
	s.awaitNoShield(data.pv.Name)
	s.bringOriginalBack()
	s.DeleteClaim(t, "data")
	s.Empty(t)
}

func TestShieldGoesWhenANewDelayEndsAfterAFailedDeletion(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	class := s.Class(t, classOfADay())
	data := s.createAndFill("data", class)
	s.releaseShielded(data)
	repair := s.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Code: codes.Internal, Message: "broken"})
	s.setDeleteDelay(class, "1s")
	s.awaitPVEvent(data.pv.Name, corev1.EventTypeWarning, "broken")

	s.setDeleteDelay(class, "24h")
	pv := s.awaitPV(data.pv.Name, "has the shield again", shield.Has)
	expect(t, !shield.HasProof(pv), "no proof", pv.Annotations)
	repair()
	s.setDeleteDelay(class, "1s")
	s.Empty(t)
}

func TestNeitherPVCNorClassPassesAShieldOn(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startInPod("--pv-copy-annotations=pv.kubernetes.io/*,provisioner.storage.kubernetes.io/*")
	value := wellknown.ShieldPrefix + s.Driver.Name()
	class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnProvisionedBy, value).Annotation(wellknown.AnnIntact, "a/b"))
	s.Claim(t, fixture.Claim("data").Class(class).Annotation(wellknown.AnnProvisionedBy, value).Annotation(wellknown.AnnIntact, "a/b"))
	pv := s.fill("data", 1).pv
	expect(t, !shield.Has(pv) && pv.Annotations[wellknown.AnnIntact] == "", "neither annotation", pv.Annotations)

	s.bringOriginalBack()
	s.DeleteClaim(t, "data")
	s.Empty(t)
}

func TestUpgradeAddsOnlyOnePatchToADelay(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	patchesOf := func(binary, delay string) int32 {
		s := withFiles(t, memdriver.Habits{})
		var patches atomic.Int32
		o := s.Options()
		o.Binary = binary
		o.Kubeconfig = interceptAPI(t, o.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
			if r.Method == http.MethodPatch && strings.Contains(r.URL.Path, "/persistentvolumes/") {
				patches.Add(1)
			}
			return false
		})
		class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, delay))
		s.sidecar = sidecar.Start(t, o)
		data := s.createAndFill("data", class)
		if delay == "0" {
			s.DeleteClaim(t, "data")
		} else {
			s.releaseAnnounced(data)
			setReleaseTime(t, s.Client, data.pv.Name, time.Now().Add(-25*time.Hour))
		}
		s.Empty(t)
		return patches.Load()
	}
	for delay, more := range map[string]int32{"0": 0, "24h": 1} {
		if before, now := patchesOf(earlier, delay), patchesOf("", delay); now != before+more {
			t.Errorf("with the delay %s, a volume takes %d patches, and took %d", delay, now, before)
		}
	}
}

func TestUpgradeShieldsAVolumeThatWaits(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	stopEarlier := s.startEarlierRelease(earlierRelease(t, lastRelease))
	data := s.createAndFill("data", s.Class(t, classOfADay()))
	s.releaseAnnounced(data)
	stopEarlier()
	setReleaseTime(t, s.Client, data.pv.Name, time.Now().Add(-time.Minute)) // The next event then has another text.

	s.startInPod()
	s.awaitPromise(data.pv.Name, 24*time.Hour)
	stopOriginal := s.bringOriginalBack()
	s.wantIntact(data)
	s.wantAnswer(s.Cluster.Kubeconfig(), "undelete data --dry-run=client", 0, "Check its files")
	stopOriginal()

	setReleaseTime(t, s.Client, data.pv.Name, time.Now().Add(-24*time.Hour))
	s.startInPod()
	s.Empty(t)
}

// downgrade follows the manual to the earlier release, and restores Delete on the PVs of the waiting volumes.
func (s *environment) downgrade(earlier string, waiting ...userData) {
	s.t.Helper()
	ws := manual.NewWorkstation(s.t, s.World)
	ws.Run(ws.Command(migrationPage, rollbackPipeline))
	await.Eventually(s.t, "status prints no command that removes a shield", func(context.Context) (bool, error) {
		_, output := ws.Try(ws.Command(migrationPage, "kubectl csi-provisioner status --driver"))
		return !strings.Contains(output, wellknown.ShieldPrefix), nil
	})
	s.killIdle()

	s.startEarlierRelease(earlier)
	for _, data := range waiting {
		s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) {
			expect(s.t, pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain && !shield.Has(pv), "Retain, and no shield", pv)
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		})
	}
}

func TestDowngradeKeepsADeadline(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	data := s.createAndFill("data", s.Class(t, classOfADay()))
	s.releaseShielded(data)
	setReleaseTime(t, s.Client, data.pv.Name, time.Now().Add(-23*time.Hour))

	s.downgrade(earlier, data)
	s.passBy()
	s.wantIntact(data)
	setReleaseTime(t, s.Client, data.pv.Name, time.Now().Add(-24*time.Hour))
	s.Empty(t)
}
