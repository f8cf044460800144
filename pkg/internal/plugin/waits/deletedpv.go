package waits

import (
	"cmp"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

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
	}

	// The deletion of the PVC cannot be withdrawn, so it is offered only if undelete can go on from there.
	owners := filter(claim.OwnerReferences, func(o metav1.OwnerReference) bool { return o.Kind != string(workload.StatefulSet) })
	finalizers := undo.UnknownFinalizers(pv)
	holders := filter(pods.using(claim), func(pod *corev1.Pod) bool {
		return pod.Spec.NodeName != "" && pod.DeletionTimestamp == nil && !workload.HasEnded(pod)
	})
	switch {
	case len(owners) > 0:
		return "The PVC belongs to " + Quote(owners[0].Kind+" "+owners[0].Name) + ", so undelete cannot replace it. " +
			"Copy the data while a pod still has it, and let the owner create a new, empty volume."
	case len(finalizers) > 0:
		return "The PersistentVolume cannot be replaced while it has the finalizer " + Enumerate(finalizers, ", ") +
			". Remove that only if its controller allows it, and run this command again."
	case !guard.Retains(pv):
		return "With Retain, the PersistentVolume can be replaced. For the next step, then run " + hint.Plugin("explain pv/"+pv.Name)
	case len(holders) == 0:
		return "The PersistentVolume can be replaced only while a pod holds the PVC. " +
			"Start the application, wait until its pod has a node, and run this command again."
	}
	return fmt.Sprintf("%sTo replace the PersistentVolume, delete the PVC while pod %s holds it. Retain keeps the data: %s "+
		"Before that pod stops, run this command, and then the --restart that it prints: %s",
		c.deletedToo(holders[0], pv), holders[0].Name, hint.Command(deleteWhileHeld(pv, holders[0])), undelete)
}

// deletedToo warns if another volume of the pod could not be attached after its restart, or returns "".
func (c *Cluster) deletedToo(pod *corev1.Pod, pv *corev1.PersistentVolume) string {
	for _, name := range claimNames(pod) {
		claim, _ := c.claim(pod.Namespace, name)
		if claim != nil && claim.Spec.VolumeName != pv.Name && IsDeletedInUse(c.PVs[claim.Spec.VolumeName]) {
			return "The PersistentVolume of PVC " + name + " was deleted too, so run explain for that PVC before any --restart. "
		}
	}
	return ""
}

// deleteWhileHeld returns the command that deletes the PVC. It may be pasted late, twice or on another
// cluster, so it first makes sure that this very pod is not deleted, and that the policy is still Retain.
func deleteWhileHeld(pv *corev1.PersistentVolume, pod *corev1.Pod) string {
	return strings.Join([]string{
		fmt.Sprintf("kubectl get pod %s -n %s -o jsonpath='{.metadata.uid}{.metadata.deletionTimestamp}' | grep -qx %s", pod.Name, pod.Namespace, pod.UID),
		undo.Retain("kubectl", pv.Name),
		fmt.Sprintf("kubectl delete pvc %s -n %s --wait=false", pv.Spec.ClaimRef.Name, pod.Namespace),
	}, " && ")
}
