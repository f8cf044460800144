package deleted

import (
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// A mutating webhook or policy can turn Retain back into Delete while the write still succeeds.
// This file reports such a reverted write. It must not keep the command from making a reservation,
// which is then the only way to keep the volume.

// isReverted reports whether the volume lacks Retain although this command has written it.
func (s *clusterState) isReverted(v *volume) bool {
	return s.reverted.Has(v.pv.Name) && !deleteguard.Retains(v.pv)
}

// revertedCause says that the PV has not kept Retain. It has no final period.
func revertedCause(pv *corev1.PersistentVolume) string {
	return "the API server has not kept the reclaim policy Retain on PersistentVolume " + pv.Name +
		", probably because of a mutating webhook or policy"
}

// revertedWarning returns the warning about a volume that has neither Retain nor a reservation. It
// has no final period.
func revertedWarning(v *volume) string {
	warning := revertedCause(v.pv) + ", so its data can be erased when its PVC and pods are gone. " +
		"Don't stop any pod. Exempt the PersistentVolume from that rule, and run undelete again"
	canBeReservedNow := v.state == terminating && v.pv.DeletionTimestamp == nil &&
		!isOwnedByScaledDownReplica(v.deletedClaim)
	if canBeReservedNow {
		warning += ". If you can't, undelete with --reserve-now keeps the volume without Retain"
	}
	return warning
}

// reportReverted makes the result a failure if a volume of the requested name has lost Retain.
func (s *clusterState) reportReverted(res *result, r request) {
	for _, v := range lists.Filter(s.relatedVolumes(r), s.isReverted) {
		isChosen := v.pv.Name == res.Volume
		isReservedOrBound := res.Outcome == outcomeReserved || res.Outcome == outcomeBound
		isKeptByThisRun := isChosen && isReservedOrBound
		if isKeptByThisRun || v.state == reserved {
			res.noteRevertedButKept(v)
		} else {
			res.failForReverted(v)
		}
	}
}

// noteRevertedButKept reports a volume that a reservation or a claim keeps without Retain. The
// result keeps its outcome and plan, so that the usual next steps are still advised.
func (r *result) noteRevertedButKept(v *volume) {
	r.Success = false
	r.Cause = strings.Join(appendNew(nil, r.Cause, revertedCause(v.pv)), "; ")
	r.notes = append(r.notes,
		"Volume "+v.pv.Name+" has the reclaim policy Delete. It is kept for its next PVC, and erased with that one.")
}

// failForReverted reports a volume that is erased once its claim and pods are gone.
func (r *result) failForReverted(v *volume) {
	if v.pv.Name == r.Volume && r.Outcome == outcomeRetained {
		r.Outcome = outcomeFailed
		r.plan = plan{}
	}

	warning := errors.New(revertedWarning(v))
	// A refused restart already has this warning as its cause.
	isAlreadyReported := r.Cause == warning.Error()
	if r.err == nil {
		r.conclude(warning)
	} else if !isAlreadyReported {
		r.conclude(fmt.Errorf("%w. Also, %w", warning, r.err))
	}
}
