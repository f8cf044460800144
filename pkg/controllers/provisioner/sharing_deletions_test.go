package provisioner

import (
	"slices"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// In these tests, the driver returns the handle of the PersistentVolume "old" again, and no request shows that.

func reusedHandle(after time.Duration) answer {
	return answer{after: after, edit: func(v *csi.Volume) { v.VolumeId = "reused" }}
}

func (w *world) putOldWithReusedHandle(phase corev1.PersistentVolumePhase) {
	earlier := fixture.Claim("c").UID("earlier").Obj()
	w.put(fixture.PV("old").ProvisionedBy(driverName).Handle("reused").Phase(corev1.VolumeBound).BoundTo(earlier).Obj())
	w.pass(0)
	w.phase("old", phase)
	w.pass(0)
}

// expectServedAfter checks that claim c has a PersistentVolume after calls at these seconds, and that
// no deletion has begun since the last of them.
func (w *world) expectServedAfter(seconds ...int) {
	w.Helper()
	w.pass(time.Hour)
	w.calls(seconds...)
	if w.pv(pvOfC) == nil {
		w.Error("the claim has no PersistentVolume")
	}
	for _, call := range w.driver.deleteCalls() {
		if call.at > time.Duration(slices.Max(seconds))*time.Second {
			w.Errorf("the volume of the claim was deleted at %v", call.at)
		}
	}
}

func TestClaimWaitsForTheDeletionOfItsHandle(t *testing.T) {
	t.Parallel()
	cutOff := answer{after: 10 * time.Second, code: codes.DeadlineExceeded, cutOff: true}
	for name, tc := range map[string]struct {
		deletes     []answer
		createTakes time.Duration
		wantCalls   []int
	}{
		"the deletion is running":          {[]answer{{after: 9 * time.Second}}, 0, []int{0, 9}},
		"it ends during the call":          {[]answer{{after: 2 * time.Second}}, 5 * time.Second, []int{0, 6}},
		"it outlasts its timeout":          {[]answer{cutOff, aborted, aborted, {}}, 0, []int{0, 17}},
		"it is cut off, and then it fails": {append([]answer{cutOff}, always(final)...), 0, []int{0, 190}},
		"it fails for good":                {always(answer{after: 3 * time.Second, code: codes.Internal}), 0, []int{0, 3}},
		"its retries overlap a slow call":  {always(final), 9 * time.Second, []int{0, 10}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.deleteAnswers(tc.deletes...)
				w.putOldWithReusedHandle(corev1.VolumeReleased)
				w.driver.answers(always(reusedHandle(tc.createTakes))...)
				w.claim("c")
				w.expectServedAfter(tc.wantCalls...)
			})
		})
	}
}

func TestRequestIsRepeatedIfADeletionSettlesDuringItsCall(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.deleteAnswers(aborted)
		w.putOldWithReusedHandle(corev1.VolumeReleased)
		w.api.vanish(keyOf(w.pv("old")))
		w.pass(175 * time.Second)

		w.driver.answers(reusedHandle(9*time.Second), reusedHandle(0))
		w.claim("c")
		w.expectServedAfter(175, 185)
	})
}

// The new leader's cache doesn't show the release, so its deleter makes no call of its own.
func TestClaimWaitsForAHandleThatAnEarlierProcessMayBeDeleting(t *testing.T) {
	t.Parallel()
	for firstCallTakes, secondCallAt := range map[time.Duration]int{0: 30, 40 * time.Second: 41} {
		t.Run(firstCallTakes.String(), func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.putOldWithReusedHandle(corev1.VolumeBound)
				w.die()
				w.claim("c")
				w.api.fallBehind()
				w.phase("old", corev1.VolumeReleased)

				w.driver.answers(reusedHandle(firstCallTakes), reusedHandle(0))
				w.start()
				w.expectServedAfter(0, secondCallAt)
			})
		})
	}
}

func TestClaimWaitsForItsOwnUnansweredCleanup(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.deleteAnswers(always(aborted)...)
		w.driver.answers(tooSmall("reused"), reusedHandle(0))
		w.claim("c")
		w.expectServedAfter(0, 180)
	})
}

func TestDeletionOfAnotherHandleHoldsNoClaim(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.deleteAnswers(answer{after: 9 * time.Second})
		w.putOldWithReusedHandle(corev1.VolumeReleased)
		w.claim("c")
		w.expectServedAfter(0)
	})
}

// Both claims have been shown the handle, but neither has a rank until its next call returns.
func TestOneOfTwoWaitingClaimsGetsATruncatedName(t *testing.T) {
	inWorld(t, withTemplate, func(_ *testing.T, w *world) {
		w.deleteAnswers(answer{after: 9 * time.Second})
		w.putOldWithReusedHandle(corev1.VolumeReleased)
		w.driver.answers(always(reusedHandle(time.Second))...)
		w.claim("first")
		w.claim("second")
		w.pass(time.Minute)
		w.wantTold(1, "ProvisioningSucceeded")
	})
}

func TestRecreatedClaimIsServedSoonAfterASlowDeletion(t *testing.T) {
	withJitter(t, 10, nil, func(w *world) {
		cutOff := answer{after: 10 * time.Second, code: codes.DeadlineExceeded, cutOff: true}
		w.deleteAnswers(append([]answer{cutOff}, always(aborted)...)...)
		w.putOldWithReusedHandle(corev1.VolumeReleased)
		w.driver.answers(always(reusedHandle(0))...)
		w.claim("c")
		w.pass(25 * time.Second)
		w.calls(0)
		w.wantTold(0, "ProvisioningSucceeded")

		w.deleteAnswers()
		w.pass(10 * time.Second)
		w.wantTold(1, "ProvisioningSucceeded")
	})
}

func TestOrphanRecreatesADeletedVolumeOnlyIfItCanDeleteIt(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		diskName    string
		wantCalls   []int
		wantReports int
	}{
		"the volume would be kept":    {"reused", []int{0}, 1},
		"the volume would be deleted": {"other", []int{0, 9}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.put(plainClass().UID("class-1").Parameter("diskName", tc.diskName).Obj())
				w.deleteAnswers(answer{after: 9 * time.Second})
				w.putOldWithReusedHandle(corev1.VolumeReleased)
				w.driver.answers(always(reusedHandle(time.Second))...)
				claim := w.claim("c")
				w.pass(5 * time.Second)

				w.remove(claim)
				w.pass(time.Hour)

				w.calls(tc.wantCalls...)
				w.reports(provisioning.ReportShared, tc.wantReports)
				if w.leaseOf("c") != nil {
					t.Error("the operation has not ended")
				}
			})
		})
	}
}
