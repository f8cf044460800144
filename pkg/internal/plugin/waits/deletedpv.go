package waits

import (
	"cmp"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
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
	fate := onRelease(pv)
	cause := fmt.Sprintf("was deleted, and stays while PVC %s exists; once that PVC is gone, %s. %s",
		Quote(guard.ClaimOf(pv).String()), fate.Text, NoAttach)
	switch {
	case fate.NeedsCopy:
		return cause + ". " + retention.CollectorWarning
	case guard.Retains(pv):
		return cause
	}
	return cause + ". To keep the data, first run " + hint.Command(undo.Retain("kubectl", pv.Name))
}

// Replacement returns the next step toward replacing such a PersistentVolume, or "" if there is none.
func (c *Cluster) Replacement(pv *corev1.PersistentVolume) string {
	key := guard.ClaimOf(pv)
	claims, claimsErr := c.Claims.in(key.Namespace)
	pods, podsErr := c.Pods.in(key.Namespace)
	claim := claims[key]
	undelete := hint.Command(undo.Undelete(hint.PluginName, pv.Name))

	switch err := cmp.Or(claimsErr, podsErr); {
	case onRelease(pv).NeedsCopy:
		return ""
	case err != nil:
		return "It is unknown whether the PersistentVolume can be replaced: " + Unreadable("list PVCs and pods", err) + "."
	case claim == nil, claim.UID != pv.Spec.ClaimRef.UID, claim.DeletionTimestamp != nil, c.namespaceDeletion(claim).Cause != "":
		return "The PVC was deleted too. Before its pods stop, follow the instructions of " + undelete
	case !guard.Retains(pv):
		return "With Retain, the PersistentVolume can be replaced. For the next step, then run " + hint.Plugin("explain pv/"+pv.Name)
	}
	for _, owner := range claim.OwnerReferences {
		if owner.Kind != string(workload.StatefulSet) {
			return "The PVC belongs to " + Quote(owner.Kind+" "+owner.Name) + ", which might not accept a new one. " +
				"Move the data to another volume in the application's own way."
		}
	}

	for _, pod := range pods.using(claim) {
		if pod.Spec.NodeName != "" && pod.DeletionTimestamp == nil && !workload.HasEnded(pod) {
			return fmt.Sprintf("To replace the PersistentVolume, delete the PVC while pod %s holds it. Retain keeps the data: %s "+
				"Before that pod stops, run this command, and then the --restart that it prints: %s",
				pod.Name, hint.Command(deleteWhileHeld(pv, pod)), undelete)
		}
	}
	return "The PersistentVolume can be replaced only while a pod holds the PVC. " +
		"Create one, wait until it has a node, even if it cannot start, and run this command again."
}

// deleteWhileHeld returns the command that deletes the PVC. It may be pasted late, twice or on another
// cluster, so it first makes sure that this very pod still exists, and that the policy is still Retain.
func deleteWhileHeld(pv *corev1.PersistentVolume, pod *corev1.Pod) string {
	return fmt.Sprintf("kubectl wait pod/%s -n %s --for=jsonpath='{.metadata.uid}'=%s --timeout=0 && %s && kubectl delete pvc %s -n %[2]s --wait=false",
		pod.Name, pod.Namespace, pod.UID, undo.Retain("kubectl", pv.Name), pv.Spec.ClaimRef.Name)
}
