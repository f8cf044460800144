package provisioning

import (
	"errors"

	corev1 "k8s.io/api/core/v1"
)

// The record of an operation can be outdated: its claim may have been bound and deleted since, and its
// volume retained. This file decides when to find that out, and what follows if nobody can tell.

// Versions are the resource versions that the caches had reached when a record was written. The
// operation had no PersistentVolume that was gone again by then. A version is empty if it is unknown.
type Versions struct {
	PVs string `json:"pvs,omitempty"`
	// Claims is a version at which the operation's claim existed.
	Claims string `json:"claims,omitempty"`
}

// errHistoryLost is the cause of Progress.HistoryLost.
var errHistoryLost = errors.New("the API server's history no longer shows whether the PVC was bound while no sidecar was watching, " +
	"so the volume may hold data")

// MayBeOutdated reports whether the history of the missing PersistentVolume must be read before the
// operation continues. claim is nil if it is gone. Even a volume that its claim has never had can hold
// data, because an administrator may have given its PersistentVolume to another claim.
func (op Operation) MayBeOutdated(claim *corev1.PersistentVolumeClaim) bool {
	return op.recordUnchecked && IsOrphaned(claim)
}

// MayHaveBeenBound reports whether the claim may have had the volume, which must then be kept if its
// history is lost. A claim that doesn't name the volume has never had it, and neither has one whose
// record was written after the operation was orphaned. Keeping those volumes too would leave one behind
// for each such operation whenever the API server restarts.
func (op Operation) MayHaveBeenBound(claim *corev1.PersistentVolumeClaim) bool {
	isGoneOrNamesVolume := claim == nil || claim.Spec.VolumeName == op.Plan.VolumeName()
	return isGoneOrNamesVolume && !op.Progress.IsOrphaned()
}

// WhyUnattended explains why the volume of an operation with Unattended is kept.
func (p Progress) WhyUnattended() error {
	if p.HistoryLost {
		return errHistoryLost
	}
	return ErrUnattended
}

// mayOverwrite reports whether a repeat of the request could copy its data source over a user's files.
// Some drivers copy again at each call, and no claim is waiting for the result.
func (op Operation) mayOverwrite(standing Standing) bool {
	return standing == Orphaned && op.Progress.Unattended && op.Plan.Request.GetVolumeContentSource() != nil
}
