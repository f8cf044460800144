package explain

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// This file explains rebinding. If a StorageClass opts in, a recreated claim gets the volume of the
// earlier claim with the same name instead of a new volume.

var checkEarlierVolumeFits = provisioning.Check{
	Type:      "EarlierVolumeFits",
	Statement: "exactly one volume of an earlier PVC of this name is left for it, and fits",
}

// explainRebind explains which earlier volume the claim gets, or why it has to wait for one. It
// returns false if the claim is provisioned like that of any other class. class may be nil.
func (x *Explainer) explainRebind(
	ctx context.Context, expl *ClaimExplanation, class *storagev1.StorageClass,
) (isExplained bool, err error) {
	claim := expl.Claim

	// IsWaiting is true for any claim that is neither bound nor being deleted, even if it names a
	// volume in spec.volumeName.
	if !rebind.Applies(x.Reader.Settings, class) || !rebind.IsWaiting(claim) {
		return false, nil
	}
	if x.Reader.ProvisionedPV(claim) != nil {
		// The claim's own PersistentVolume exists, so the claim only waits to be bound.
		return false, nil
	}
	if x.serving().IsOriginal() {
		expl.addNotef("Its class is set to rebind, " +
			"but that has no effect while external-provisioner serves the driver.")
		return false, nil
	}

	facts, err := x.readRebindFacts(ctx, claim, class)
	if err != nil {
		return false, fmt.Errorf("look for the volume of an earlier PVC of this name: %w", err)
	}
	decision, namespaceErr := x.Reader.DecideRebind(ctx, &facts)
	if namespaceErr != nil && !apierrors.IsForbidden(namespaceErr) {
		return false, namespaceErr
	}

	expl.rebindDecision = decision
	expl.namespaceErr = namespaceErr
	for _, passedOver := range decision.PassedOver {
		expl.addNotef("%s.", passedOver)
	}

	if decision.Action == rebind.Provision {
		// IsPending is narrower than IsWaiting: it excludes a claim that names its volume. Such a
		// claim has no choice among earlier volumes, so the note doesn't apply.
		if len(decision.PassedOver) == 0 && rebind.IsPending(claim) {
			expl.addWideNotef("No volume of StorageClass %s is left from an earlier PVC of this name.", class.Name)
		}
		return false, nil
	}
	expl.setRebindAnswer()
	return true, nil
}

// readRebindFacts reads the PersistentVolumes that refer to a claim with this claim's name.
func (x *Explainer) readRebindFacts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass,
) (rebind.BindingFacts, error) {
	pvNames, err := x.Reader.NamesakeNames(ctx, claim)
	if err != nil {
		return rebind.BindingFacts{}, err
	}
	return x.Reader.RebindFacts(ctx, claim, class, pvNames)
}

// setRebindAnswer sets the check and the answer for a claim that gets no new volume, according to
// e.rebindDecision.
func (e *ClaimExplanation) setRebindAnswer() {
	decision := e.rebindDecision
	e.addStage(stageEligibility, checkEarlierVolumeFits)

	if decision.NeedsNamespace {
		// The decision depends on the age of the namespace. DecideRebind leaves NeedsNamespace set
		// only if it could not read the namespace, so e.namespaceErr is not nil.
		e.passAll()
		e.downgradeToUnknown(checkEarlierVolumeFits.Type, e.namespaceErr.Error())
		e.Answer = answerUnknown
		return
	}
	if decision.Action == rebind.AwaitUser {
		// Somebody has to choose a volume or correct an object.
		e.refuseAt(checkEarlierVolumeFits.Type, decision.Cause.Error())
		return
	}
	if decision.Action == rebind.AwaitHandover {
		// kube-controller-manager may still choose another volume.
		e.passAll()
		e.Answer = AnswerNothing
		return
	}

	// This is the ordinary outcome: the claim gets the earlier volume, either now (Bind) or after
	// kube-controller-manager has done its part (AwaitRelease and AwaitBinding).
	e.passAll()
	e.Answer = answerRebind
	e.addNotef("It gets PersistentVolume %s, with the data of the earlier PVC of this name.", decision.PV.Name)
}
