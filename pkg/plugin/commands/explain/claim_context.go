package explain

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file completes the explanation of a claim with what no check of the sidecar tells: whether
// its data is protected, where the data of earlier claims is, and which volume it may be meant for.

// addClaimContext adds that information to the result of explainer.Claim. listStorage must have
// been called.
func (inv *invocation) addClaimContext(ctx context.Context, explainer *Explainer, expl *ClaimExplanation) {
	inv.noteDataProtection(ctx, explainer, expl)

	class := inv.storage.classes[volume.ClassName(expl.Claim)]
	expl.noteMistakenSettings(class, explainer.serving().DelayFlag)
	inv.noteSpaceOfDelayedVolumes(explainer, expl)
	expl.prependNearMisses(&inv.related.Cluster)

	// With --all-namespaces, the failed lists are reported once, below the table.
	hasProblem := expl.Status != StatusIdle || expl.isBoundWithProblem
	if hasProblem && !inv.all {
		for _, unknown := range waits.Unknowns(inv.related.Err) {
			expl.addNotef("The cause may be incomplete: %s.", unknown)
		}
	}
}

// noteDataProtection adds what happens to the claim's volume when the claim is deleted, and which
// volumes are left from earlier claims with the same name.
func (inv *invocation) noteDataProtection(ctx context.Context, explainer *Explainer, expl *ClaimExplanation) {
	claim := expl.Claim
	key := types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name}
	description, err := inv.storage.describer.Describe(ctx, key, claim)
	if err != nil {
		expl.warnIfDeleted()
		expl.addNotef("It is unknown whether a deleted PVC of this name still has a volume: %v.", err)
	}

	pv := inv.storage.pvs[claim.Spec.VolumeName]
	isBound := pv != nil && claim.Status.Phase == corev1.ClaimBound
	if isBound && explainer.Reader.Settings.OursPV(pv) {
		expl.onDeletion = explainer.predictDeletion(ctx, claim, pv, inv.storage.classOf(pv))
		expl.noteStaleShield(pv)
	}

	// For a Terminating claim, the description already says what happens to the volume.
	if !description.Terminating {
		if expl.onDeletion != nil {
			expl.noteEffectOfDeletion()
		}
		if !waits.ClaimWaits(claim) {
			inv.noteRepairOfDeletedPV(ctx, &expl.Explanation, pv)
		}
	}
	for _, paragraph := range description.Paragraphs {
		expl.addNotef("%s", paragraph)
	}
}

// noteRepairOfDeletedPV adds how to repair a PersistentVolume that was deleted while a claim is
// bound to it. pv may be nil.
func (inv *invocation) noteRepairOfDeletedPV(ctx context.Context, expl *Explanation, pv *corev1.PersistentVolume) {
	// The advice takes requests for each PersistentVolume, so --all-namespaces leaves it out.
	if inv.all || !waits.IsDeletedInUse(pv) {
		return
	}

	related := follow.New(ctx, inv.api.Caches, pv.Spec.ClaimRef.Namespace)
	if advice := related.Repair(pv); advice != "" {
		expl.addNotef("%s", advice)
	}
}

// noteMistakenSettings warns about mistakes in the retention settings of the claim and its class.
// class may be nil, and deleteDelayFlag is nil if the sidecar's --delete-delay is unknown.
func (e *ClaimExplanation) noteMistakenSettings(class *storagev1.StorageClass, deleteDelayFlag *time.Duration) {
	if class != nil {
		for _, mistake := range retention.ClassMistakes(class, deleteDelayFlag) {
			e.addNotef("Warning: StorageClass %s: %s.", class.Name, mistake)
		}
	}
	for _, mistake := range retention.ClaimMistakes(e.Claim, class) {
		e.addNotef("Warning: the PVC's %s.", mistake)
	}
}

// noteSpaceOfDelayedVolumes applies if the driver has no room for the claim. It adds how much space
// is taken by released volumes that wait for their delete delay.
func (inv *invocation) noteSpaceOfDelayedVolumes(explainer *Explainer, expl *ClaimExplanation) {
	shortage := waits.Shortage(expl.wait, expl.LastFailure)
	lacksSpace := shortage != "" && expl.Claim.Spec.VolumeName == ""
	// external-provisioner ignores delete delays, so the settings don't say which volumes wait.
	if !lacksSpace || explainer.serving().IsOriginal() {
		return
	}

	storage := inv.storage
	heldSpace := waits.HeldSpace(shortage, explainer.Reader.Settings, storage.pvs, storage.classes, inv.clock.Now())
	if heldSpace != "" {
		expl.addNotef("A possible cause: %s.", heldSpace)
	}
}

// prependNearMisses begins the cause with the PersistentVolumes that nearly fit the claim, if
// provisioning is impossible or keeps failing, because the claim may be meant for one of them.
// Those of another class get only a note, unless they match its selector or are reserved for it.
func (e *ClaimExplanation) prependNearMisses(related *waits.Cluster) {
	wait := e.wait
	wait.Cause = e.Cause
	cause, note := related.WithNearMisses(e.Claim, wait)
	if note != "" {
		e.addNotef("%s. It may be meant for another PVC.", note)
	}
	if cause == e.Cause {
		return
	}

	e.Cause = cause
	e.hasNearMiss = true
	if e.Claim.Spec.Selector != nil {
		// The sidecar's failure advises removing the selector, which would give the claim an empty
		// volume.
		e.isFailureMisleading = true
		e.replaceFailureCause("NoSelector", cause)
	}
}
