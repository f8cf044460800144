package explain

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// explainLimited explains a claim by the objects of its namespace, for a user who may not read what the sidecar reads.
// refusal says so.
func (q *inquiry) explainLimited(ctx context.Context, refusal error) (query.Answer, error) {
	x := q.reading()
	claim, err := x.readClaim(ctx, q.namespace, q.claim)
	if err != nil {
		return nil, err
	}
	f := waits.ClaimFacts{Claim: claim, ClassErr: refusal, PVErr: refusal}
	f.Sidecar = locate.Health{State: locate.Unknown, Cause: "no failure is recorded, and you are not allowed to see the sidecar: " +
		"ask an administrator to run " + hint.Plugin("status")}
	f.RecordsErr = refusal
	if claim.DeletionTimestamp != nil {
		list := q.api.Core.CoreV1().PersistentVolumeClaims(claim.Namespace).List
		claims, err := locate.All[corev1.PersistentVolumeClaim](ctx, locate.Query{Resource: "persistentvolumeclaims"}, list)
		if err != nil {
			return nil, err
		}
		f.Clones = slices.DeleteFunc(claims, func(other *corev1.PersistentVolumeClaim) bool {
			return source.Key(other) != source.ClaimKey(claim.Namespace, claim.Name)
		})
	}
	e := &ClaimExplanation{Claim: claim, Explanation: Explanation{Answer: answerUnknown, clock: q.clock}}
	e.addObserved("ClusterReadable", "the objects that the sidecar reads can be read", CheckUnknown,
		"only the PVC's namespace was read; the full checks need the ClusterRole of explain-rights.yaml")
	switch x.observeWait(ctx, e, f); {
	case !waits.ClaimWaits(claim):
	case e.wait.Level == waits.Unknown, e.wait.Reason == waits.ReasonUnknown:
		e.Status, e.Cause = StatusUnknown, e.wait.Cause
	default:
		e.adopt(e.wait)
		if !(*waits.Failure)(e.LastFailure).NeedsChange() {
			e.tellClaimRetry(q.Work.RetryMax)
		}
	}
	if claim.Status.Phase == corev1.ClaimBound {
		e.tellf("To see what deleting the PVC does, you need the ClusterRole of explain-rights.yaml.")
	}
	e.addMistakes(nil, nil)
	e.notef("The first request that was denied: %v", refusal)
	return newReport(driver.Identity{Name: volume.Provisioner(claim)}, "").withClaim(e)
}
