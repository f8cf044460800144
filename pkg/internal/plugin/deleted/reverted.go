package deleted

import (
	"errors"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
)

// A mutating webhook or policy can turn Retain back into Delete, and the write still succeeds. Only
// a reservation then keeps the volume, so this must not stop the command from making one.

// isReverted reports whether the volume lacks Retain although this command has written it.
func (s *snapshot) isReverted(v *volume) bool {
	return s.reverted.Has(v.pv.Name) && !guard.Retains(v.pv)
}

func revertedCause(pv *corev1.PersistentVolume) string {
	return "the API server has not kept the reclaim policy Retain on PersistentVolume " + pv.Name +
		", probably because of a mutating webhook or policy"
}

// revertedDanger is for a volume that has no reservation either. It has no final period.
func revertedDanger(v *volume) string {
	danger := revertedCause(v.pv) + ", so its data can be erased when its PVC and pods are gone. " +
		"Don't stop any pod. Exempt the PersistentVolume from that rule, and run undelete again"
	if v.state == terminating && v.pv.DeletionTimestamp == nil && !isDoomed(v.heldBy) {
		danger += ". If you can't, undelete with --reserve-now keeps the volume without Retain"
	}
	return danger
}

// retainIsReverted is the rule that keeps a restart from releasing such a volume.
func (r *rescue) retainIsReverted(p plan) string {
	for _, v := range r.byClaim[p.target] {
		if r.isReverted(v) && v.state != reserved {
			return revertedDanger(v)
		}
	}
	return ""
}

// reportReverted makes the result a failure if a volume of the requested name has lost Retain.
func (s *snapshot) reportReverted(done *result, r request) {
	for _, v := range filter(s.related(r), s.isReverted) {
		isChosen := v.pv.Name == done.Volume
		hasJustBeenGiven := isChosen && (done.Outcome == outcomeReserved || done.Outcome == outcomeBound)
		if hasJustBeenGiven || v.state == reserved {
			// The data is kept, so the usual next steps still apply.
			done.Success = false
			done.Cause = strings.Join(appendNew(nil, done.Cause, revertedCause(v.pv)), "; ")
			done.notes = append(done.notes, "Volume "+v.pv.Name+" has the reclaim policy Delete. It is kept for its next PVC, and erased with that one.")
			continue
		}

		if isChosen && done.Outcome == outcomeRetained {
			done.Outcome = outcomeFailed
			done.plan = plan{}
		}
		danger := errors.New(revertedDanger(v))
		switch {
		case done.err == nil:
			done.conclude(danger)
		case done.Cause != danger.Error(): // A refused restart has it as its cause already.
			done.conclude(fmt.Errorf("%w. Also, %w", danger, done.err))
		}
	}
}
