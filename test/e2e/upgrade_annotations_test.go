package e2e

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The annotations that one release writes on a PersistentVolume must mean the same to the other.

const sevenDays = 7 * 24 * time.Hour

func (s *environment) awaitCopiedValue(pv, key, value string) {
	s.t.Helper()
	s.awaitPV(pv, "has "+key+"="+value, func(live *corev1.PersistentVolume) bool { return live.Annotations[key] == value })
}

func (s *environment) uninstallClass(class string) {
	s.t.Helper()
	if err := s.Client.StorageV1().StorageClasses().Delete(s.t.Context(), class, metav1.DeleteOptions{}); err != nil {
		s.t.Fatal(err)
	}
}

// releaseTwoWithAnOptOut leaves two released volumes of the claim "data". The second claim has opted out of the first.
func (s *environment) releaseTwoWithAnOptOut(class string) (passedOver, latest userData) {
	s.t.Helper()
	passedOver = s.createAndFill("data", class)
	s.release(passedOver.pv)
	s.Claim(s.t, fixture.Claim("data").Class(class).Annotation(wellknown.AnnRebind, "false"))
	s.wantNewVolume()
	latest = s.fill("data", 1)
	s.awaitCopiedValue(passedOver.pv.Name, wellknown.AnnRebind, "false")
	s.release(latest.pv)
	return passedOver, latest
}

// The earlier release has kept these volumes for longer than the days that it could not read.
func TestUpgradeDeletesNoVolumeWithADelayInDays(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeDays)
	for name, tc := range map[string]struct {
		// These are the delays of the class when the volume is created, and after its release.
		atFirst, later string
		classGoes      bool
	}{
		"days from the start":         {atFirst: "7d", later: "7d"},
		"days after hours":            {atFirst: "24h", later: "7d"},
		"days after other days":       {atFirst: "3d", later: "7d"},
		"days after an invalid value": {atFirst: "7", later: "7d"},
		"the class is gone":           {atFirst: "7d", later: "7d", classGoes: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			stop := s.startEarlierRelease(earlier)
			class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, tc.atFirst))
			data := s.createAndFill("data", class)
			s.release(data.pv)
			s.setDeleteDelay(class, tc.later)
			s.awaitPVEvent(data.pv.Name, corev1.EventTypeWarning, `"7d"`)
			if tc.classGoes {
				s.uninstallClass(class)
			}
			setReleaseTime(t, s.Client, data.pv.Name, time.Now().Add(-2*sevenDays))
			s.passBy()
			stop()
			s.wantStillWaiting(data.pv)

			// The second process shows that the first has written nothing that ends the wait.
			for range 2 {
				s.startInPod()
				s.passBy()
				s.wantStillWaiting(data.pv)
				s.awaitPVEvent(data.pv.Name, corev1.EventTypeWarning, "an earlier release")
				s.killIdle()
			}
			s.wantIntact(data)

			s.startInPod()
			if tc.classGoes {
				s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnDeleteDelay] = "168h" })
			} else {
				s.setDeleteDelay(class, "168h")
			}
			s.Empty(t)
		})
	}
}

func TestUpgradeGivesABoundVolumeItsDays(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeDays)
	s := withFiles(t, memdriver.Habits{})
	stop := s.startEarlierRelease(earlier)
	data := s.createAndFill("data", s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "7d")))
	s.awaitCopiedValue(data.pv.Name, wellknown.AnnDeleteDelay, "7d")
	stop()

	s.startInPod()
	s.awaitCopiedValue(data.pv.Name, wellknown.AnnDeleteDelay, "168h")
	s.release(data.pv)
	s.awaitPromise(data.pv.Name, sevenDays)
	s.wantIntact(data)
}

func TestUpgradeKeepsADeadline(t *testing.T) {
	t.Parallel()
	withLastReleaseAnd(t, beforeDays, upgradeKeepsADeadline)
}

func upgradeKeepsADeadline(t *testing.T, earlier string) {
	s := withFiles(t, memdriver.Habits{})
	stop := s.startEarlierRelease(earlier)
	class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h"))
	waiting, due := s.createAndFill("waiting", class), s.releaseNew("due", class)
	s.release(waiting.pv)
	s.awaitPromise(waiting.pv.Name, 24*time.Hour)
	stop()
	s.uninstallClass(class) // Only the copies have the delay now.
	setReleaseTime(t, s.Client, waiting.pv.Name, time.Now().Add(-23*time.Hour))
	setReleaseTime(t, s.Client, due.Name, time.Now().Add(-25*time.Hour))

	s.startInPod()
	s.passBy() // There is no event to wait for: a release of more than an hour ago is not announced again.
	s.awaitOnlyPVs(waiting)
}

func TestUpgradeKeepsOptOuts(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeDays)
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, rebindingClass("true"))
	stop := s.startEarlierRelease(earlier)
	passedOver, latest := s.releaseTwoWithAnOptOut(class)
	stop()

	s.startInPod()
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantRebound(latest)

	// A user may have written that opt-out, so it also outlasts an undo by hand.
	s.changePV(passedOver.pv.Name, func(pv *corev1.PersistentVolume) {
		pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: s.Namespace, Name: "restored"}
	})
	s.Claim(t, fixture.Claim("restored").Class(class))
	_, restored := s.Bound(t, "restored")
	if restored.Name != passedOver.pv.Name {
		t.Fatalf("the claim has %s, want the reserved %s", restored.Name, passedOver.pv.Name)
	}
	s.passBy()
	s.release(restored)
	s.Claim(t, fixture.Claim("restored").Class(class))
	if _, pv := s.Bound(t, "restored"); pv.Name == restored.Name {
		t.Errorf("the claim has %s, which has opted out", pv.Name)
	}
	s.wantIntact(passedOver)
}

func TestDowngradeKeepsOptOuts(t *testing.T) {
	t.Parallel()
	withLastReleaseAnd(t, beforeDays, downgradeKeepsOptOuts)
}

func downgradeKeepsOptOuts(t *testing.T, earlier string) {
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, rebindingClass("true"))
	s.startInPod()
	passedOver, latest := s.releaseTwoWithAnOptOut(class)

	s.downgrade(earlier, passedOver, latest)
	s.Claim(t, fixture.Claim("data").Class(class))
	s.wantRebound(latest)
	s.wantIntact(passedOver)
}

func TestDowngradeKeepsVolumesWithADelayInDays(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeDays)
	s := withFiles(t, memdriver.Habits{})
	s.startInPod()
	stays := s.Class(t, fixture.Class("stays").Annotation(wellknown.AnnDeleteDelay, "7d"))
	goes := s.Class(t, fixture.Class("goes").Annotation(wellknown.AnnDeleteDelay, "7d"))
	withClass, withCopy := s.createAndFill("with-class", stays), s.createAndFill("with-copy", goes)
	s.killIdle()
	s.uninstallClass(goes)
	s.release(withClass.pv)
	s.release(withCopy.pv)

	s.startEarlierRelease(earlier)
	s.awaitPromise(withCopy.pv.Name, sevenDays)
	s.awaitPVEvent(withClass.pv.Name, corev1.EventTypeWarning, `"7d"`)
	s.awaitOnlyPVs(withClass, withCopy)
}

func TestDowngradeDelaysATemporaryVolume(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeDays)
	s := withFiles(t, memdriver.Habits{})
	class := s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, "24h").Annotation(wellknown.AnnTemporaryOwners, "Pod"))
	s.startInPod()
	owner := s.podOfData("owner", map[string]string{"no": "node"})
	claim := fixture.Claim("scratch").Class(class).Namespace(s.Namespace).Obj()
	claim.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(owner, corev1.SchemeGroupVersion.WithKind("Pod"))}
	claim = cluster.Create(t, s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Create, claim)
	data := s.fill("scratch", 1)
	s.awaitCopiedValue(data.pv.Name, wellknown.AnnTemporary, string(claim.UID))
	s.killIdle()

	s.startEarlierRelease(earlier)
	s.release(data.pv)
	s.awaitPromise(data.pv.Name, 24*time.Hour)
	s.wantIntact(data)
}
