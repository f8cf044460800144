package explain

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// This file tells the user what deleting a bound claim does to its data.

// predictDeletion returns what happens to pv when its claim is deleted, including whether a
// recreated claim would get the volume back. class may be nil.
func (x *Explainer) predictDeletion(
	ctx context.Context,
	claim *corev1.PersistentVolumeClaim,
	pv *corev1.PersistentVolume,
	class *storagev1.StorageClass,
) *retention.Fate {
	recreatedClaim := retention.NextClaim(x.Reader.Settings, claim, pv, class)

	// The shared list of namespaces saves a request for each PVC. Its error can be ignored, because
	// DecideRebind then reads the namespace itself, and reports if it cannot.
	namespaces, _ := x.relatedObjects(ctx, claim.Namespace).Namespaces()
	if namespace := namespaces[claim.Namespace]; namespace != nil {
		recreatedClaim.NamespaceCreated = namespace.CreationTimestamp.Time
	}
	decision, namespaceErr := x.Reader.DecideRebind(ctx, &recreatedClaim)
	wouldRebind := decision.Action == rebind.Bind

	fate := retention.OfVolume(pv, class, x.serving(), wouldRebind)
	if fate.Rebinds && namespaceErr != nil {
		fate.Rebinds = false
		if !x.serving().IsOriginal() {
			fate.Text += " only if it is not older than its namespace, which is unknown (" +
				waits.Unreadable("get namespaces", namespaceErr) + ")"
		}
	}
	return new(fate.Spared(x.guardObjects().KeptBecause(x.Reader.VolumeOf(pv), x.clock.Now())))
}

// noteEffectOfDeletion describes e.onDeletion, which must be set.
func (e *ClaimExplanation) noteEffectOfDeletion() {
	e.addNotef("When the PVC is deleted, its volume is %s.", e.onDeletion.Text)
	if e.onDeletion.IsUnconfirmed() {
		e.addNotef("Note that %s.", retention.NoPromise)
	}
}

// warnIfDeleted warns that the data is at risk if the claim or its namespace is being deleted. It
// is the fallback for when the fuller description of the command deleted is not available.
func (e *ClaimExplanation) warnIfDeleted() {
	var deletedObject string
	switch {
	case e.wait.Reason == waits.ReasonNamespaceTerminating:
		deletedObject = "The PVC's namespace"
	case e.Claim.DeletionTimestamp != nil && e.Claim.Status.Phase == corev1.ClaimBound:
		deletedObject = "The PVC"
	default:
		return
	}

	e.addNotef("%s was deleted, so removing its pods can erase its data. If that was an accident, first run %s",
		deletedObject, hint.Command(remedy.UndeleteClaims(e.Claim.Namespace, e.Claim.Name)))
}
