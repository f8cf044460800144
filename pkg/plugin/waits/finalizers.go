package waits

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// This file explains why a deleted PVC still exists.

// FinalizerInUse is the finalizer with which Kubernetes keeps a deleted PVC while a pod uses it.
const FinalizerInUse = "kubernetes.io/pvc-protection"

// Users are the objects that may use a PVC.
type Users struct {
	// Pods are the pods that use the PVC; see Uses.
	Pods []*corev1.Pod
	// PodsErr is set if Pods may be incomplete.
	PodsErr error
	// Clones are the PVCs that have this PVC as their data source.
	Clones []*corev1.PersistentVolumeClaim
	// Records are the sidecar's records of CreateVolume operations. They may include those of other
	// PVCs.
	Records []operations.Record
	// RecordsErr is set if Records may be incomplete.
	RecordsErr error
}

// waitOfDeletedClaim returns why a deleted PVC still exists. For a PVC that names a volume without
// being bound to it, the cause also says what depends on that PVC.
func (f ClaimFacts) waitOfDeletedClaim() Wait {
	w := f.Cluster.waitForFinalizers(f.Claim, f.Users)

	pvName := f.Claim.Spec.VolumeName
	mayBeCopy := f.PVErr != nil && pvName != "" && f.Claim.Status.Phase != corev1.ClaimBound
	switch {
	case mayBeCopy:
		return w.withAdviceOnData("It names PersistentVolume " + pvName + ", which cannot be read. " +
			conditionalWarning(f.Claim))
	case IsCopy(f.Claim, f.PV):
		return f.asCopy().addToDeletion(w)
	}
	return w
}

// isBeingDeleted reports whether the PVC or its namespace was deleted.
func (c *Cluster) isBeingDeleted(claim *corev1.PersistentVolumeClaim) bool {
	return claim.DeletionTimestamp != nil || c.waitForNamespaceDeletion(claim).Cause != ""
}

// waitForFinalizers returns what the finalizers of a deleted PVC are waiting for.
func (c *Cluster) waitForFinalizers(claim *corev1.PersistentVolumeClaim, users Users) Wait {
	const reason = "Finalizer"
	if len(claim.Finalizers) == 0 {
		return newWait(Transient, reason, "it has no finalizer, and is about to be removed")
	}

	var all []Wait
	for _, finalizer := range claim.Finalizers {
		var w Wait
		switch finalizer {
		case wellknown.FinalizerCloneSource:
			w = waitForClones(claim, users)
		case FinalizerInUse:
			w = c.waitForPodsToEnd(users)
		default:
			w = newWait(Transient, reason, "another controller has to release it")
		}
		w.Cause += " (finalizer " + finalizer + ")"
		all = append(all, w)
	}
	return mergeWaits(all)
}

// waitForClones returns why the sidecar has not removed the finalizer that protects the source of a
// clone.
func waitForClones(claim *corev1.PersistentVolumeClaim, users Users) Wait {
	var pendingClones []string
	for _, clone := range users.Clones {
		if source.Pending(clone) {
			pendingClones = append(pendingClones, clone.Namespace+"/"+clone.Name)
		}
	}
	// If no clone is pending, an operation that still copies the PVC is orphaned: its own PVC no
	// longer needs the volume.
	var orphans []string
	for _, record := range lists.Filter(users.Records, isInProgress) {
		if op := record.Operation; copiesFrom(op, wellknown.KindClaim, claim.Namespace, claim.Name) {
			orphans = append(orphans, op.Claim.Namespace+"/"+op.Claim.Name+" in "+Where(record))
		}
	}

	const reason = "CloneSource"
	const deadline = "within --retry-interval-max of the deletion"
	switch {
	case len(pendingClones) > 0:
		return newWait(Transient, reason, "it is the source of the pending PVC "+Enumerate(pendingClones, ", "))
	case len(orphans) > 0:
		return newWaitf(Transient, reason,
			"the driver may still be copying it for the orphaned clone %s: a running sidecar "+
				"releases it when that operation ends, at the latest %s",
			Enumerate(orphans, ", "), deadline)
	case users.RecordsErr != nil:
		return newWaitf(Unknown, reason,
			"no clone is pending, but whether an orphaned one is being copied is unknown: "+
				"a running sidecar releases it %s",
			deadline)
	}
	return newWait(Transient, reason, "no clone is pending, so a running sidecar releases it "+deadline)
}

// waitForPodsToEnd returns why kube-controller-manager has not removed FinalizerInUse.
func (c *Cluster) waitForPodsToEnd(users Users) Wait {
	level := Transient
	var holders []string
	for _, pod := range users.Pods {
		// Only a scheduled pod holds a PVC, but it does so even after it has completed.
		if pod.Spec.NodeName == "" {
			continue
		}
		holders = append(holders, c.describeHolder(pod))
		if pod.DeletionTimestamp == nil {
			level = Blocked // Somebody has to delete this pod.
		}
	}

	const reason = "InUse"
	switch {
	case len(holders) > 0:
		return newWait(level, reason, "it is still used by pod "+Enumerate(holders, ", "))
	case users.PodsErr != nil:
		return newWait(Unknown, reason, "its pods are unknown: "+Unreadable("list pods", users.PodsErr))
	}
	return newWait(Transient, reason, "no pod uses it, but kube-controller-manager has not released it")
}
