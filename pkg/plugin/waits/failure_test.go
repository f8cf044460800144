package waits

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func event(component, kind, reason string, second int64) *corev1.Event {
	return &corev1.Event{
		Source: corev1.EventSource{Component: component}, Type: kind, Reason: reason, LastTimestamp: metav1.NewTime(time.Unix(second, 0)),
	}
}

// The failure of kube-controller-manager counts only while the next step is its own.
func TestAFailedHandOverIsOutdated(t *testing.T) {
	t.Parallel()
	const inTree = "kubernetes.io/portworx-volume"
	fast, late := fixture.Class("fast").Obj(), fixture.Class("late").WaitForFirstConsumer().Obj()
	for name, tc := range map[string]struct {
		claim *fixture.ClaimBuilder
		class *storagev1.StorageClass
		// waitedAt is the time of the event WaitForFirstConsumer, for a reader who cannot see the class.
		waitedAt int64
		counts   bool
	}{
		"no class":                    {claim: fixture.Claim("c"), counts: true},
		"immediate binding":           {claim: fixture.Claim("c"), class: fast, counts: true},
		"no node is selected":         {claim: fixture.Claim("c"), class: late},
		"a node is selected":          {claim: fixture.Claim("c").SelectedNode("n"), class: late, counts: true},
		"handed over":                 {claim: fixture.Claim("c").For("d"), class: fast},
		"an in-tree plugin":           {claim: fixture.Claim("c").For(inTree), class: fast, counts: true},
		"a migrated plugin":           {claim: fixture.Claim("c").For(inTree).Annotation(wellknown.AnnMigratedTo, "d"), class: fast},
		"it has gone on":              {claim: fixture.Claim("c"), waitedAt: 25},
		"within the second":           {claim: fixture.Claim("c"), waitedAt: 10},
		"the class was deleted later": {claim: fixture.Claim("c"), waitedAt: 5, counts: true},
	} {
		f := ClaimFacts{Claim: tc.claim.Obj(), Class: tc.class}
		f.Events = []*corev1.Event{event(pvController, corev1.EventTypeWarning, "ProvisioningFailed", 10)}
		if tc.waitedAt > 0 {
			f.ClassErr = errors.New("no right")
			f.Events = append(f.Events, event(pvController, corev1.EventTypeNormal, "WaitForFirstConsumer", tc.waitedAt))
		}
		if got := f.LastFailure() != nil; got != tc.counts {
			t.Errorf("%s: %v, want %v", name, got, tc.counts)
		}
	}
}

func TestOnlyProvisioningAndDeletionFail(t *testing.T) {
	t.Parallel()
	warning := func(reason string, second int64) *corev1.Event {
		return event("", corev1.EventTypeWarning, reason, second)
	}
	policy, unrecorded := warning("PolicyViolation", 30), warning("OperationNotRecorded", 20)
	if f := LastFailure([]*corev1.Event{policy}); f != nil {
		t.Errorf("a policy's warning gives %+v", f)
	}
	for _, reason := range []string{"CapacityUnknown", "DeleteDelayLost", "InvalidSetting", "TooManyDelayedVolumes"} {
		if f := LastFailure([]*corev1.Event{warning(reason, 30)}); f != nil {
			t.Errorf("%s gives %+v", reason, f)
		}
	}
	if f := LastFailure([]*corev1.Event{warning("ProvisioningCleanupFailed", 30)}); !f.OfAttempt() {
		t.Errorf("external-provisioner's failed cleanup gives %+v", f)
	}
	if f := LastFailure([]*corev1.Event{policy, unrecorded}); f == nil || f.OfAttempt() {
		t.Errorf("a missing record gives %+v", f)
	}
	all := []*corev1.Event{warning("ProvisioningFailed", 5), policy, warning("ProvisioningFailed", 10), unrecorded}
	if f := LastFailure(all); !f.OfAttempt() || f.Last.Unix() != 10 {
		t.Errorf("%+v, want the last failed attempt", f)
	}
}

// The five minutes are those of the pod, however old its claim is.
func TestAnUnschedulablePodIsStuckAfterFiveMinutes(t *testing.T) {
	t.Parallel()
	tried := time.Unix(1_800_000_000, 0)
	w, _ := OfClaim(ClaimFacts{
		Claim: fixture.Claim("c").Obj(), Class: fixture.Class("late").WaitForFirstConsumer().Obj(),
		Pods: []*corev1.Pod{{Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{
			Type: corev1.PodScheduled, Status: corev1.ConditionFalse, LastTransitionTime: metav1.NewTime(tried),
		}}}}},
	})
	if w.Stuck(tried.Add(299*time.Second)) || !w.Stuck(tried.Add(300*time.Second)) {
		t.Errorf("%+v", w)
	}
}

// The plugin may be newer than the sidecar.
func TestAwaitedVolumeIsFoundInTheEventsOfAllReleases(t *testing.T) {
	t.Parallel()
	const start = "Waiting until the driver has deleted an earlier volume with the same directory"
	for _, message := range []string{start + `: see "csi-provisioner explain pv/old"`, start + ". For details, run: " + hint.Plugin("explain pv/old")} {
		f := ClaimFacts{Deletion: func(string) (Wait, bool) { return Wait{Level: Failing}, true }}
		if w, _ := f.waitFromEvent(&corev1.Event{Reason: wellknown.EventWaitForDeletion, Message: message}); w.HeldBy != "old" {
			t.Errorf("got %+v for %q", w, message)
		}
	}
}
