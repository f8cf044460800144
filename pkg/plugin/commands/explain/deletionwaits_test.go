package explain

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	watchLags = hint.CachesLag + " has caught up"
	// noCause is the answer if nothing is known to be in the way. The scene has no driver to ask.
	noCause = "the cause is unknown: the driver was not asked"
	wasSent = "the driver may have been asked to delete the volume at .*deletion-sent"
)

func timeAgo(age time.Duration) metav1.Time { return metav1.NewTime(time.Now().Add(-age)) }

func releasedFor(age time.Duration) func(*scene) {
	return func(s *scene) {
		released(s)
		s.pv.UID = "pv-data"
		s.pv.Status.LastPhaseTransitionTime = new(timeAgo(age))
	}
}

func stamped(age time.Duration) func(*scene) {
	return func(s *scene) {
		metav1.SetMetaDataAnnotation(&s.pv.ObjectMeta, wellknown.AnnDeletionSent, timeAgo(age).Format(time.RFC3339))
	}
}

func recorded(age time.Duration, kind, name string, e provisioning.Event) func(*scene) {
	return func(s *scene) {
		event := s.event(kind, name, e.Reason, e.Message)
		event.Type = e.Type
		event.FirstTimestamp, event.LastTimestamp = timeAgo(age), timeAgo(age)
	}
}

func deletionWaits(age time.Duration, cause string) func(*scene) {
	return recorded(age, "PersistentVolume", "pv-data", provisioning.EventDeletionWaits(errors.New(cause)))
}

func deletionFailed(age time.Duration) func(*scene) {
	return recorded(age, "PersistentVolume", "pv-data", provisioning.EventDeleteFailed(errors.New("the server is busy")))
}

// successorWaits adds the PVC shop/next, which the sidecar has deferred until pv-data is deleted.
func successorWaits(age time.Duration) func(*scene) {
	return func(s *scene) {
		put(s, "persistentvolumeclaims", shopClaim("next").Obj())
		recorded(age, wellknown.KindClaim, "next", provisioning.Event{
			Type: corev1.EventTypeNormal, Reason: "WaitForDeletion", Message: "Waiting. For details, run: explain pv/pv-data",
		})(s)
	}
}

func TestDeletionThatWaitsForTheCaches(t *testing.T) {
	t.Parallel()
	const pv = "pv/pv-data"
	due := releasedFor(2 * time.Minute)
	expectAnswers(t, map[string]trouble{
		"a watch lags": {
			steps: steps{due, deletionWaits(time.Minute, watchLags)}, args: pv,
			explains: "^PersistentVolume pv-data is waiting: .*ago.*" + watchLags, neverSays: noCause,
		},
		"for long": {
			steps: steps{releasedFor(time.Hour), deletionWaits(10*time.Minute, watchLags)}, args: pv,
			explains: "is blocked: .*" + watchLags, status: StatusBlocked, stuck: true,
		},
		"after a failure": {
			steps: steps{due, deletionFailed(time.Minute), deletionWaits(30*time.Second, watchLags)}, args: pv,
			explains: "is failing: .*" + watchLags + ". Before that, .*the server is busy", status: StatusFailing, stuck: true,
		},
		"a PVC waits for that deletion": {
			steps: steps{due, deletionWaits(time.Minute, watchLags), successorWaits(time.Minute)}, args: "shop/next",
			explains: "is waiting: .*PersistentVolume pv-data.*" + watchLags, shows: "WaitForDeletion.*pv-data", neverSays: noCause,
		},

		"a call has failed since": {
			steps: steps{due, deletionWaits(time.Minute, watchLags), deletionFailed(time.Second)}, args: pv,
			explains: "is failing: .*the server is busy", neverSays: "caught up", stuck: true,
		},
		"a call was sent since": {
			steps: steps{due, deletionWaits(time.Minute, watchLags), stamped(time.Second)}, args: pv,
			explains: noCause, neverSays: "caught up",
		},
		"the event is from an earlier release": {
			steps: steps{due, deletionWaits(time.Hour, watchLags)}, args: pv, explains: noCause, neverSays: "caught up",
		},
		"the event is about a guard that is met": {
			steps: steps{due, deletionWaits(time.Minute, "the deletion waits while the volume is being cloned")}, args: pv,
			explains: noCause, neverSays: "being cloned",
		},
		"the sidecar is down": {
			steps: steps{due, deletionWaits(time.Minute, watchLags), withFlag("--worker-threads=0")}, args: pv,
			neverSays: "caught up", stuck: true,
		},
	})
}

func TestClaimThatWaitsForAStampedVolume(t *testing.T) {
	t.Parallel()
	const (
		next, pv = "shop/next", "pv/pv-data"
		named    = "PersistentVolume pv-data: " + wasSent + ".*at most 3 minutes"
	)
	due, justSent, waiting := releasedFor(time.Hour), stamped(time.Minute), successorWaits(time.Second)
	delayed := func(s *scene) { metav1.SetMetaDataAnnotation(&s.class.ObjectMeta, wellknown.AnnDeleteDelay, "24h") }
	expectAnswers(t, map[string]trouble{
		"it has got Retain":  {steps: steps{due, justSent, retained, waiting}, args: next, explains: named, shows: "pv-data: the driver may have been asked"},
		"it has got a delay": {steps: steps{due, justSent, delayed, waiting}, args: next, explains: named, shows: "pv-data: the driver may have been asked"},
		"it is bound again":  {steps: steps{justSent, waiting}, args: next, explains: named, shows: "pv-data: the driver may have been asked"},
		"it is still due": {
			steps: steps{releasedFor(2 * time.Minute), justSent, waiting}, args: next,
			explains: "pv-data, and is waiting for the deletion", shows: "WaitForDeletion.*pv-data",
		},
		"the wait is long over": {
			steps: steps{due, stamped(20 * time.Minute), retained, successorWaits(19 * time.Minute)}, args: next,
			explains: noCause, neverSays: "WaitForDeletion|asked to delete the volume at", stuck: true,
		},

		"the retained PV":       {steps: steps{due, justSent, retained}, args: pv, explains: "may be gone: " + wasSent + ".*may have to wait.*undelete pv/pv-data"},
		"the retained PV later": {steps: steps{due, stamped(20 * time.Minute), retained}, args: pv, explains: "may be gone: " + wasSent, neverSays: "have to wait"},
		"the bound PV":          {steps: steps{justSent}, args: pv, explains: "may have to wait: " + wasSent},
		"an outdated stamp":     {steps: steps{due, stamped(2 * time.Hour), retained}, args: pv, neverSays: "asked to delete the volume at"},
	})
}
