package waits

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// NoAttach says what a Terminating PersistentVolume means for its application, without a final period.
const NoAttach = "Running pods keep working, but if the driver attaches volumes, the next attach fails"

// IsDeletedInUse reports whether the PersistentVolume, which may be nil, was deleted while a PVC is bound to it.
func IsDeletedInUse(pv *corev1.PersistentVolume) bool {
	return pv != nil && pv.DeletionTimestamp != nil && pv.Status.Phase == corev1.VolumeBound && pv.Spec.ClaimRef != nil
}

// deletedInUse describes such a PersistentVolume in a clause without a subject. The obvious way to
// end its wait is to delete the PVC, so the consequence is in the same sentence.
func deletedInUse(pv *corev1.PersistentVolume) string {
	cause := fmt.Sprintf("was deleted, and stays while PVC %s exists", Quote(guard.ClaimOf(pv).String()))
	if hazard := retention.RepairHazard(pv, nil); hazard != "" {
		return cause + ". " + NoAttach + ". " + hazard
	}
	cause += "; once that PVC is gone, " + onRelease(pv).Text + ". " + NoAttach
	if guard.Retains(pv) {
		return cause
	}
	return cause + ". To keep the data, first run " + hint.Command(undo.Retain("kubectl", pv.Name))
}

// Repair returns the step that follows Retain for such a PersistentVolume, or "" if there is none.
func (c *Cluster) Repair(pv *corev1.PersistentVolume) string {
	claim, isMissing := c.claim(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
	undelete := hint.Command(undo.Undelete(hint.PluginName, pv.Name))
	switch finalizers := undo.UnknownFinalizers(pv); {
	case onRelease(pv).NeedsCopy, c.Loss(pv) != "":
		return ""
	case claim == nil && !isMissing:
		return "The next step is unknown, because the PVC cannot be read."
	case isMissing, claim.UID != pv.Spec.ClaimRef.UID, claim.DeletionTimestamp != nil, c.namespaceDeletion(claim).Cause != "":
		return "The PVC was deleted too. Before its pods stop, follow the instructions of " + undelete
	case retention.RepairHazard(pv, nil) != "":
		return ""
	case c.neverAttaches(pv):
		return "This volume is never attached, so new pods can use it too, and Retain is all that it needs."
	case len(finalizers) > 0:
		return "The PersistentVolume cannot be recreated while it has the finalizer " + Enumerate(finalizers, ", ") +
			". Remove that only if its controller allows it, and run this command again."
	}
	return "The PersistentVolume can be recreated without a restart. The PVC is then briefly Lost, " +
		"so first pause any operator that replaces Lost PVCs. Then run " + undelete
}

func (c *Cluster) neverAttaches(pv *corev1.PersistentVolume) bool {
	if pv.Spec.CSI == nil {
		return pv.Spec.Local != nil || pv.Spec.HostPath != nil || pv.Spec.NFS != nil
	}
	driver := c.CSIDrivers.seen()[pv.Spec.CSI.Driver]
	return driver != nil && !ptr.Deref(driver.Spec.AttachRequired, true)
}

// CreatedAt returns when the volume got its first PersistentVolume. Users take the newest volume for the empty one, so a
// recreated PersistentVolume must not look new.
func CreatedAt(pv *corev1.PersistentVolume) time.Time {
	first, err := time.Parse(time.RFC3339, pv.Annotations[wellknown.AnnFirstCreated])
	if err == nil && first.Before(pv.CreationTimestamp.Time) {
		return first.UTC()
	}
	return pv.CreationTimestamp.UTC()
}
