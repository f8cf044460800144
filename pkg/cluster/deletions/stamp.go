package deletions

import (
	"cmp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// A stamp is the annotation deletion-sent. The deleter writes it before each DeleteVolume call whose
// directory or handle a new PVC can get, so that the next process knows of a call that may still run.

// SentAt returns the time in the stamp of pv. It is zero if pv has no stamp, or if that isn't a time.
func SentAt(pv *corev1.PersistentVolume) time.Time {
	stamp, found := pv.Annotations[wellknown.AnnDeletionSent]
	if !found {
		return time.Time{}
	}
	sentAt, _ := time.Parse(time.RFC3339, stamp)
	return sentAt
}

// MayHaveBegun reports whether pv is to be deleted or has a stamp, so that DeleteVolume may have been sent.
func MayHaveBegun(pv *corev1.PersistentVolume) bool {
	return volume.ShouldDelete(pv) || !SentAt(pv).IsZero()
}

// Stamp returns the value of the annotation for a call that is about to be sent, and makes Inherit
// ignore it. The time is never before the release of pv, so that a node whose clock is behind can't
// make the stamp look like that of an earlier release.
func (t *Tracker) Stamp(pv *corev1.PersistentVolume) string {
	sentAt := time.Now()
	if released := pv.Status.LastPhaseTransitionTime; released != nil && sentAt.Before(released.Time) {
		sentAt = released.Time
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if time.Now().Before(t.heldAfter(t.startedAt)) { // After that, Inherit ignores every stamp.
		put(&t.stamps, stamp{pv.UID, sentAt.Unix()}, true)
	}
	return sentAt.UTC().Format(time.RFC3339)
}

// stamp identifies a call by its deletion and its time, in the whole seconds of the annotation.
type stamp struct {
	deletion pvOrClaimUID
	sentAt   int64
}

// MayInheritStamp reports whether a call that an earlier process has stamped can still count at that time.
func (t *Tracker) MayInheritStamp(at time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return at.Before(t.heldAfter(t.startedAt))
}

// Inherit records that an earlier process has sent a DeleteVolume call for v at sentAt, as the stamp on
// a PV or the record of a cleanup shows. PVCs that would get the same data then wait, until a repeat of
// the call succeeds or the call has settled. Inherit ignores a call that it already knows.
func (t *Tracker) Inherit(uid pvOrClaimUID, v provisioning.BackingVolume, sentAt time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	// The call has ended with its deadline, or with its process. The second bound also limits the wait
	// if the other process's clock was ahead.
	ended := sentAt.Add(cmp.Or(t.Timeout, defaultTimeout))
	if t.startedAt.Before(ended) {
		ended = t.startedAt
	}
	settlesAt := t.heldAfter(ended)
	call := stamp{uid, sentAt.Unix()}
	if _, isKnown := t.stamps[call]; isKnown || t.erased[uid] || !time.Now().Before(settlesAt) {
		return
	}
	put(&t.stamps, call, false)
	t.deletionOf(uid, v).inherit(settlesAt)
}

// Confirmed ends the wait for a stamped call, because the other process that sent it at sentAt has seen
// it succeed. It ignores a stamp of this process.
func (t *Tracker) Confirmed(pv pvUID, sentAt time.Time) {
	t.update(pv, func(d *deletion) {
		if isOwn := t.stamps[stamp{pv, sentAt.Unix()}]; d.phase == stamped && !isOwn {
			d.phase = finished
		}
	})
}
