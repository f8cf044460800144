package deleted

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// A companion of a claim is another claim of the same pod or StatefulSet replica. Stopping the pods
// of one claim affects its companions too, so this file finds those that the user hasn't named.

// companions returns the names of the unnamed claims that match, and that share a pod or a replica
// with the plan's claim or with another such claim. Neither the claim nor its pod has to exist.
func (r *rescue) companions(p plan, matches func(types.NamespacedName) bool) []string {
	// This is a breadth-first search, so found grows during the loop.
	found := []string{p.target.Name}
	for i := 0; i < len(found); i++ {
		ofSamePods := claimsOf(r.workloads.podsUsing(found[i])...)
		ofSameReplica := r.workloads.claimsOfSameReplica(found[i])
		for _, name := range slices.Concat(ofSamePods, ofSameReplica) {
			if slices.Contains(found, name) || r.isNamed(name) {
				continue
			}
			if matches(types.NamespacedName{Namespace: p.target.Namespace, Name: name}) {
				found = append(found, name)
			}
		}
	}

	// The first name is the plan's own claim.
	return found[1:]
}

// deletedCompanions returns the names of the deleted companions that would be erased, or come back
// empty, if the plan's pods stopped.
func (r *rescue) deletedCompanions(p plan) []string {
	return r.companions(p, func(key types.NamespacedName) bool { return r.mustBeRescuedWith(p, key) })
}

// mustBeRescuedWith reports whether the companion with the given name was deleted, and has to be
// rescued together with the plan's claim.
func (r *rescue) mustBeRescuedWith(p plan, key types.NamespacedName) bool {
	// Stopping the pods would, or might, erase a volume of the companion.
	for _, v := range r.byClaim[key] {
		if r.isEndangered(v) || r.mayBeEndangered(v) {
			return true
		}
	}

	// A pod can need a claim that is gone or has no volume. A claim whose finalizer was removed
	// disappears although its pods are running, and a StatefulSet recreates one claim of a replica
	// while the pod still waits for another. Such a claim would come back empty.
	claim := r.claims[key]
	if claim == nil || claim.Spec.VolumeName == "" {
		return r.awaitsRescue(key) && r.isNeededByPod(key.Name)
	}

	return r.isDeleted(claim) && !r.returnsByItself(p, claim)
}

// isNeededByPod reports whether an unfinished pod, or a replica that has yet to be created, uses
// the claim.
func (r *rescue) isNeededByPod(claim string) bool {
	unfinished := without(r.workloads.expectedByClaim[claim], workload.HasEnded)
	return len(unfinished) > 0
}

// returnsByItself reports whether the deleted companion gets its volume back even if it isn't
// restarted with the plan's claim.
func (r *rescue) returnsByItself(p plan, companion *corev1.PersistentVolumeClaim) bool {
	v := r.volumeOf(companion)
	if v == nil || !v.hasLastingReservation() || !deleteguard.Retains(v.pv) {
		return false
	}

	// A restart recreates only the named claims, so its new pods would wait for the companion
	// forever. That doesn't matter if the companion's pods are all stopping anyway.
	return !r.needsRestart(p) || r.isDraining(companion.Name)
}

// awaitsRescue reports whether the claim name has a volume that can still be rescued, and no volume
// that is already reserved for it.
func (s *clusterState) awaitsRescue(key types.NamespacedName) bool {
	volumes := s.byClaim[key]
	return slices.ContainsFunc(volumes, s.canBeRescued) && !slices.ContainsFunc(volumes, (*volume).hasLastingReservation)
}

// canBeRescued reports whether the volume has lost its claim, and undelete with that claim's name
// could still bring it back.
func (s *clusterState) canBeRescued(v *volume) bool {
	if !v.lacksClaim() || v.nodeLoss != "" || s.isMigrationLeftover(v, request{}) {
		return false
	}
	isDeletedForGood := v.pv.DeletionTimestamp != nil && !v.isTerminatingButIntact()
	return !isDeletedForGood && !v.deletionBegun()
}

// hasLastingReservation reports whether the volume is reserved, and its PV isn't Terminating.
func (v *volume) hasLastingReservation() bool {
	return v.state == reserved && v.pv.DeletionTimestamp == nil
}
