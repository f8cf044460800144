package provisioning

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
)

// stepUnsaved handles an input after the driver has created a volume, until its PersistentVolume is
// saved. The work for one claim is an operation, which is recorded in a Lease. An operation is
// "orphaned" if the claim no longer needs the volume. To "report" a volume means to ask the
// administrator to look for it in the storage system.
func (m Machine) stepUnsaved(s Unsaved, in Input, now time.Time) (State, []Action) {
	switch in := in.(type) {
	case PVExists:
		// The PersistentVolume is saved, which is the ordinary end of an operation.
		return Saved{Claim: s.Plan.Claim, PV: in.Name}, m.saved(s, in)
	case PVRefused:
		// The save has failed. The volume exists, so the driver is not asked for it again.
		return m.refused(s, in, now)
	case Observed:
		// The PersistentVolume is rejected and its class has changed, so a new request may succeed.
		return s.reopen()
	case Recorded:
		// The driver refused a new request, and the Lease has the earlier request again. The
		// rejected PersistentVolume of that earlier request is now retried.
		s.Recorded = !in.Unprotected
		return s, []Action{SavePV{}}
	case VolumeInUse:
		// The volume may have somebody else's data, so it is neither saved nor deleted.
		return m.withholdVolume(s.Plan, in, now)
	case VolumeExtra:
		// The claim has another volume, so this volume is deleted. The operation counts as orphaned
		// from now on, which limits how long the deletion is retried.
		s.Progress.OrphanedSince = trueSince(s.Progress.OrphanedSince, true, now)
		return m.discard(s, DeleteVolume{Extra: true}, in.Err, now)
	case VolumeDeleted:
		// The operation ends only once the volume is gone, because nothing else knows its handle.
		if in.Err != nil {
			retryDelay := backoff.Delay(time.Second, m.RetryMax, s.failedDeletes)
			s.failedDeletes++
			return s, []Action{Requeue{Delay: DelayExactly, After: retryDelay}}
		}
		return nil, []Action{EndOperation{}, ReleaseSource{s.Plan}}
	case Abandoned:
		// The volume gets no PersistentVolume and is not deleted, so it is reported.
		return m.abandon(s.Operation, in.Reason, in.Cause)
	case OperationEnded:
		// An administrator or another process has taken the record, so nothing more may be saved.
		return nil, m.operationEnded(in, s.Operation, s.Handle)
	case Withdrawn, Interrupted:
		// The attempt was cut short. The state stays, because it has the only copy of the handle.
		return s, []Action{Requeue{}}
	}
	return s, nil
}

// saved returns the actions that end an operation whose PersistentVolume exists.
func (m Machine) saved(s Unsaved, in PVExists) (actions []Action) {
	switch {
	case in.Retained:
		// Another provisioner may have served the claim, so the volume was saved with Retain, and
		// an administrator must decide about its data.
		actions = append(actions, m.reportSavedWithRetain(s.Plan, s.Handle, s.Progress.WhyUnattended()))
	case in.Orphaned && s.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain:
		// The class retains a volume that the claim never got, so the user doesn't know about it.
		actions = append(actions, m.reportRetained(s.Plan, s.Handle))
	}

	actions = append(actions, EndOperation{m.holdUntil(s.Operation)})
	if in.Claim != nil {
		actions = append(actions, RecordEvent{eventSucceeded(in.Name)})
	}
	if in.Claim == nil || in.Claim.Spec.VolumeName != "" {
		// The claim is gone or already bound, so the informer may never queue it again. Queue it now.
		actions = append(actions, Requeue{Delay: DelayExactly})
	}
	return append(actions, ReleaseSource{s.Plan})
}

// refused handles a PersistentVolume that the API server does not accept. Saving is retried, but if
// the claim is deleted and the reclaim policy is Delete, the volume is eventually discarded.
func (m Machine) refused(s Unsaved, in PVRefused, now time.Time) (State, []Action) {
	s.Progress = s.Progress.withUnsavedVolume()
	s.RefusedSince = trueSince(s.RefusedSince, in.Unwanted, now)
	s.Progress.OrphanedSince = trueSince(s.Progress.OrphanedSince, in.Orphaned, now)

	switch {
	case in.Unwanted && in.Invalid, hasLasted(s.RefusedSince, maxRefusal, now):
		// The claim is deleted and the reclaim policy is Delete (RefusedSince is set only in that
		// case), so the PersistentVolume would only serve to delete the volume. It is invalid or has
		// been refused for too long, so the volume is deleted directly.
		return m.discard(s, DeleteVolume{}, in.Err, now)
	case hasLasted(s.Progress.OrphanedSince, maxIdle, now):
		// The volume of this orphaned operation can be neither saved nor deleted, and time is up.
		return m.abandon(s.Operation, ReportExpired,
			fmt.Sprintf("the PersistentVolume could not be saved for 24 hours: %v", in.Err))
	}
	return s, []Action{RecordEvent{eventNotSaved(s.PV.Name, in.Err)}, Requeue{}}
}

// discard deletes or reports a volume that won't get a PersistentVolume. cause is the reason for that.
func (m Machine) discard(s Unsaved, deletion DeleteVolume, cause error, now time.Time) (State, []Action) {
	nextAction := Action(deletion)
	switch deletableAt := m.holdUntil(s.Operation); {
	case s.Progress.Unattended:
		// Another provisioner may have served the claim, so the volume may hold data and is kept.
		return m.abandon(s.Operation, ReportUnattended, fmt.Sprintf("%v; and %v", s.Progress.WhyUnattended(), cause))
	case hasLasted(s.Progress.OrphanedSince, maxIdle, now):
		// The deletion has not succeeded within the time limit for orphaned operations.
		return m.abandon(s.Operation, ReportExpired,
			fmt.Sprintf("the volume could not be deleted for 24 hours; and %v", cause))
	case now.Before(deletableAt):
		// A call that got no response may still be running, and would recreate the volume.
		nextAction = Requeue{Delay: DelayExactly, After: deletableAt.Sub(now)}
	}
	if deletion.Extra && s.failedDeletes == 0 {
		// Another process has won the race, and the claim is healthy. That is routine if several
		// sidecars run without leader election, so only a deletion that fails is worth a Warning.
		return s, []Action{nextAction}
	}
	return s, []Action{RecordEvent{eventNotSaved(s.PV.Name, cause)}, nextAction}
}
