package explain

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// explainLimited explains a claim from the objects of its namespace alone, for a user who may not
// read what the sidecar reads. It runs none of the controllers' checks. forbiddenErr is the error
// of the first request that was denied.
func (inv *invocation) explainLimited(ctx context.Context, forbiddenErr error) (query.Answer, error) {
	explainer := inv.uncachedExplainer()
	claim, err := explainer.readClaim(ctx, inv.namespace, inv.claimName)
	if err != nil {
		return nil, err
	}
	facts, err := inv.limitedClaimFacts(ctx, claim, forbiddenErr)
	if err != nil {
		return nil, err
	}

	expl := &ClaimExplanation{
		Claim:  claim,
		Answer: answerUnknown,
		clock:  inv.clock,
	}
	expl.addClusterCheck("ClusterReadable", "the objects that the sidecar reads can be read", CheckUnknown,
		"only the PVC's namespace was read; the full checks need the ClusterRole of explain-rights.yaml")
	explainer.observeWait(ctx, expl, facts)
	if waits.ClaimWaits(claim) {
		inv.setLimitedStatus(expl)
	}

	if claim.Status.Phase == corev1.ClaimBound {
		expl.addNotef("To see what deleting the PVC does, you need the ClusterRole of explain-rights.yaml.")
	}
	expl.noteMistakenSettings(nil, nil) // The StorageClass and the sidecar's flags are unknown.
	expl.addWideNotef("The first request that was denied: %v", forbiddenErr)

	report := newReport(driver.Identity{Name: volume.Provisioner(claim)}, "")
	return report.withClaim(expl)
}

// limitedClaimFacts returns facts in which everything outside the claim's namespace is marked as
// unreadable.
func (inv *invocation) limitedClaimFacts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, forbiddenErr error,
) (waits.ClaimFacts, error) {
	facts := waits.ClaimFacts{
		Claim:      claim,
		ClassErr:   forbiddenErr,
		PVErr:      forbiddenErr,
		RecordsErr: forbiddenErr,
		Sidecar: locate.Health{
			State: locate.Unknown,
			Cause: "no failure is recorded, and you are not allowed to see the sidecar: " +
				"ask an administrator to run " + hint.Plugin("status"),
		},
	}
	if claim.DeletionTimestamp == nil {
		return facts, nil
	}

	// The deletion of a claim may be waiting for its clones.
	list := inv.api.Core.CoreV1().PersistentVolumeClaims(claim.Namespace).List
	claims, err := locate.All[corev1.PersistentVolumeClaim](ctx, locate.Query{Resource: "persistentvolumeclaims"}, list)
	if err != nil {
		return waits.ClaimFacts{}, err
	}
	sourceKey := source.ClaimKey(claim.Namespace, claim.Name)
	for _, other := range claims {
		if source.Key(other) == sourceKey {
			facts.Clones = append(facts.Clones, other)
		}
	}
	return facts, nil
}

// setLimitedStatus sets the status of a waiting claim from expl.wait alone.
func (inv *invocation) setLimitedStatus(expl *ClaimExplanation) {
	wait := expl.wait
	if wait.Level == waits.Unknown || wait.Reason == waits.ReasonUnknown {
		expl.Status = StatusUnknown
		expl.Cause = wait.Cause
		return
	}

	expl.setStatusFromWait(wait)

	// A retry is useless if the failure lasts until an object or the driver changes.
	failure := expl.LastFailure
	if !failure.NeedsChange() {
		expl.noteProvisioningRetry(inv.Work.RetryMax)
	}
}
