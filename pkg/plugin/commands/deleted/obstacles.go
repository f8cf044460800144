package deleted

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// This file has the checks of the table obstacles in refusals.go. Each returns why --restart can't
// replace the plan's claim, or "" if it finds no obstacle. They are called only for a plan whose
// claim exists. In these messages, "it" is that claim.

// terminatingNamespaceCause refuses if the namespace is being deleted.
func (r *rescue) terminatingNamespaceCause(p plan) string {
	if r.namespaces[p.target.Namespace].isMissing {
		return "its namespace is Terminating, so no new PVC can be created there"
	}
	return ""
}

// claimRefStaysVirtual is why no restart works for a PV that vcluster has copied from the host.
const claimRefStaysVirtual = "vcluster passes no claimRef to the host cluster, so a new PVC might not get the volume"

// hostVolumeCause refuses if the reservation wouldn't reach the real PV. A manual restart and
// --as-claim depend on the claimRef too, so it advises neither.
func (r *rescue) hostVolumeCause(p plan) string {
	if retention.IsCopyOfHostPV(p.pv) {
		return claimRefStaysVirtual + ". Keep the pods running, and ask an administrator of the host to bind the volume there"
	}
	return ""
}

// doubtfulDataCause refuses to switch a recreated claim to a volume that may have been erased.
func (r *rescue) doubtfulDataCause(p plan) string {
	if p.situation == claimRecreated && !p.safety.covers(r.now) {
		return "the old data may be gone: " + p.safety.doubt
	}
	return ""
}

// volumeSwitchCause refuses if the old volume can't take the place of a recreated claim's current
// volume, or if that current volume can't be kept.
func (r *rescue) volumeSwitchCause(p plan) string {
	if p.situation != claimRecreated {
		return ""
	}

	if misfit := rebind.Misfit(p.existingClaim, p.pv); misfit != "" && !r.hasNewerTemplate(p) {
		return "the old volume does not fit, because " + misfit
	}
	if rebind.RestoredByVelero(p.existingClaim) {
		return "Velero restored it, and another restore would overwrite the old volume"
	}
	if p.interim == nil || p.interim.pv.DeletionTimestamp != nil || p.interim.ignoresRetain() {
		return "its current PersistentVolume might not be kept"
	}
	return ""
}

// hasNewerTemplate reports whether the next claim comes from a StatefulSet that was recreated after
// the existing claim, as the resolution changeTemplate advises. The existing claim's fit then
// doesn't matter. It does with an older template, because a claim that differs from that was changed
// on purpose.
func (r *rescue) hasNewerTemplate(p plan) bool {
	set, _ := r.workloads.claimFromTemplate(p.target.Name)
	if set == nil || !r.isRecreatedByStatefulSet(p) {
		return false
	}
	return p.existingClaim.CreationTimestamp.Before(&set.CreationTimestamp)
}

// unreadableObjectCause refuses if objects that the other rules need couldn't be read.
func (r *rescue) unreadableObjectCause(p plan) string {
	w := r.workloads
	if err := w.checkPods(); err != nil {
		return err.Error()
	}
	if w.statefulSetsErr != nil && slices.ContainsFunc(w.podsUsing(p.target.Name), isReplica) {
		return "its StatefulSet is unknown (" + waits.Unreadable("list statefulsets", w.statefulSetsErr) + ")"
	}
	if err := r.namespaces[p.target.Namespace].err; err != nil {
		return "its namespace might be Terminating (" + waits.Unreadable("get namespaces", err) + ")"
	}
	return ""
}

// recreatedCompanionCause refuses if the pods also use a recreated claim that the user hasn't named.
func (r *rescue) recreatedCompanionCause(p plan) string {
	if p.request.PV != "" {
		// With pv/NAME, the user asks to switch only this claim.
		return ""
	}
	recreated := r.companions(p, func(key types.NamespacedName) bool {
		return r.claims[key] != nil && r.isRecreated(r.claims[key])
	})
	return formatNames("its pods also use the recreated PVC[|s] %s, and would start with a mix of old and new data",
		recreated)
}

// foreignOwnerCause refuses to recreate a claim that another controller owns.
func (r *rescue) foreignOwnerCause(p plan) string {
	if r.isRecreatedByStatefulSet(p) {
		return ""
	}

	var owners []string
	for _, owner := range p.existingClaim.OwnerReferences {
		// A StatefulSet that scales down hands the claim to the replica that it removes.
		isOfStatefulSet := kindOf(owner) == statefulSetKind || isReplicaOfClaim(owner, p.existingClaim)
		if !isOfStatefulSet {
			owners = append(owners, owner.Kind+" "+owner.Name)
		}
	}
	return formatNames("it belongs to %s, which might overwrite the rescued data, or not accept a new PVC", owners)
}

// volumeNameCause refuses if the manifest of a recreated claim names its volume. That is the case
// unless the binder has marked the claim as bound by itself.
func (r *rescue) volumeNameCause(p plan) string {
	if p.situation != claimRecreated {
		return ""
	}
	if metav1.HasAnnotation(p.existingClaim.ObjectMeta, storagehelpers.AnnBoundByController) {
		return ""
	}
	return "its manifest sets volumeName, so the next apply would fail with another volume"
}

// earlierReplicaCause refuses to stop a Ready replica that its StatefulSet wouldn't recreate,
// because an earlier replica is down and isn't being rescued.
func (r *rescue) earlierReplicaCause(p plan) string {
	if p.situation != claimRecreated {
		// Other claims wait for their turn until all replicas are Ready.
		return ""
	}

	var down []*corev1.Pod
	for _, replica := range lists.Filter(r.affectedPods(p), isReady) {
		for _, earlier := range r.workloads.earlierReplicas(replica) {
			isBeingRescued := slices.ContainsFunc(claimsOf(earlier), r.isNamed)
			if !isReady(earlier) && !isBeingRescued {
				down = append(down, earlier)
			}
		}
	}
	return formatNames("the earlier replica[|s] %s [is|are] not Ready, so the StatefulSet would not recreate the PVC's pod",
		podNames(down))
}

// foreignFinalizerCause refuses if the claim has a finalizer that may never be removed.
func (r *rescue) foreignFinalizerCause(p plan) string {
	known := []string{waits.FinalizerInUse, metav1.FinalizerDeleteDependents, wellknown.FinalizerCloneSource}
	foreign := without(p.existingClaim.Finalizers, func(name string) bool { return slices.Contains(known, name) })
	return formatNames("the finalizer[|s] %s might keep the PVC even without its pods, "+
		"and the application would stay down", foreign)
}

// unreplacedPodCause refuses to delete an unfinished pod that may not be replaced.
func (r *rescue) unreplacedPodCause(p plan) string {
	unreplaced := without(r.unfinishedPods(p), hasReplacingController)
	return formatNames("pod[|s] %s might not come back, "+
		"because no ReplicaSet, ReplicationController, StatefulSet or DaemonSet controls [it|them]", podNames(unreplaced))
}

// pinnedPodCause refuses if the replacements of the pods would keep the deleted claim from going.
func (r *rescue) pinnedPodCause(p plan) string {
	return formatNames("the template of pod[|s] %s sets nodeName, so each replacement would hold the deleted PVC too",
		podNames(r.pinnedPods(p)))
}

// cloneSourceCause refuses unless the sidecar is going to remove its finalizer from a claim that was
// cloned. A claim keeps that finalizer after its last clone, until it is deleted.
func (r *rescue) cloneSourceCause(p plan) string {
	if !slices.Contains(p.existingClaim.Finalizers, wellknown.FinalizerCloneSource) {
		return ""
	}
	currentVolume := cmp.Or(p.interim, p.volume)
	if !currentVolume.driver.isActive {
		return "no sidecar is seen to work that would remove the finalizer " + wellknown.FinalizerCloneSource +
			", so the application would stay down"
	}

	var pendingClones []string
	for _, claim := range r.claims {
		if source.Pending(claim) && source.Key(claim) == source.ClaimKey(p.target.Namespace, p.target.Name) {
			pendingClones = append(pendingClones, claim.Name)
		}
	}
	return formatNames("its clone[|s] %s [is|are] still Pending, so the PVC would stay, "+
		"and the application would be down meanwhile", pendingClones)
}

// stuckPodCause refuses to stop Ready pods while another pod of the claim may never go away.
func (r *rescue) stuckPodCause(p plan) string {
	if p.ongoingRestart() != nil {
		// Pods are stopping because the restart has deleted them.
		return ""
	}
	scheduled := lists.Filter(r.affectedPods(p), isScheduled)
	if !slices.ContainsFunc(scheduled, isReady) {
		return ""
	}

	// A pod that isn't Ready counts only if the claim is Terminating. The pod of a recreated claim
	// is often not Ready just because its volume is empty.
	isClaimTerminating := p.existingClaim.DeletionTimestamp != nil
	stuck := lists.Filter(scheduled, func(pod *corev1.Pod) bool {
		mayBeOnDeadNode := isClaimTerminating && !isReady(pod) && !workload.HasEnded(pod)
		return isStopping(pod) || mayBeOnDeadNode
	})
	return formatNames("pod[|s] %s [is|are] stopping or not Ready. "+
		"If a finalizer or a dead node keeps a pod, it never releases the PVC, and the Ready pods would not come back",
		podNames(stuck))
}
