package waits

import (
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file explains a deferral: the sidecar is working, but has decided not to call CreateVolume
// for a PVC yet.

// awaitedPVRegexp captures the name of the PersistentVolume in the message of a WaitForDeletion
// event.
var awaitedPVRegexp = regexp.MustCompile(hint.ExplainPV + `([a-z0-9.-]*[a-z0-9])`)

// deferral returns the wait of a PVC that a working sidecar has deferred. The wait is meaningless
// if isDeferred is false.
func (f ClaimFacts) deferral(attempts Attempts) (_ Wait, isDeferred bool) {
	if attempts.Sidecar.State == locate.Down {
		return Wait{}, false
	}
	if w, event := f.LastDeferral(attempts.Failure); event != nil {
		return w, true
	}
	if attempts.Failure.OfAttempt() {
		return Wait{}, false
	}
	return f.waitForOtherCopies()
}

// LastDeferral returns the newest event in which the sidecar has deferred the PVC, and the resulting
// wait. The event is nil if there is none, or if it no longer applies. failure is the PVC's last
// failure, and may be nil.
func (f ClaimFacts) LastDeferral(failure *Failure) (Wait, *corev1.Event) {
	reasons := []string{wellknown.EventWaitForDeletion}
	if MayAwaitSourceNode(f.Claim) {
		reasons = append(reasons, wellknown.EventWaitForSourceNode)
	}
	event := newestEvent(f.Events, reasons...)
	if event == nil || f.wasAttemptedSince(lastSeen(event), failure) {
		return Wait{}, nil
	}

	w, stillApplies := f.waitFromEvent(event)
	if !stillApplies {
		return Wait{}, nil
	}
	return w.notBefore(event.FirstTimestamp.Time), event
}

// MayAwaitSourceNode reports whether a WaitForSourceNode event of the PVC would still apply.
func MayAwaitSourceNode(claim *corev1.PersistentVolumeClaim) bool {
	hasDataSource := claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil
	return hasDataSource && volume.SelectedNode(claim) == ""
}

// wasAttemptedSince reports whether an attempt for the PVC has failed, or an operation has begun, at
// or after the given time. Either ends a deferral.
func (f ClaimFacts) wasAttemptedSince(since time.Time, failure *Failure) bool {
	if failure.OfAttempt() && !failure.Last.Before(since) {
		return true
	}
	return slices.ContainsFunc(f.Records, func(record operations.Record) bool {
		isForClaim := record.Operation != nil && record.Operation.Claim.UID == f.Claim.UID
		return isForClaim && !record.Since().Before(since)
	})
}

// waitFromEvent returns the wait that a deferral event announces. stillApplies is false if the event
// names a PersistentVolume whose deletion is neither pending nor recently sent.
func (f ClaimFacts) waitFromEvent(event *corev1.Event) (_ Wait, stillApplies bool) {
	w := newWait(Transient, event.Reason, event.Message)
	match := awaitedPVRegexp.FindStringSubmatch(event.Message)
	if event.Reason != wellknown.EventWaitForDeletion || match == nil || f.PVErr != nil {
		// There is no PersistentVolume to look at, so the event's message is all that is known.
		return w, true
	}

	pvName := match[1]
	deletion, isPending := f.Deletion(pvName)
	w.Cause = "it gets the directory or handle of PersistentVolume " + pvName

	// A call that was sent holds the PVC back even if the volume has been kept or rescued since. A
	// delay that is only possible doesn't count as keeping it.
	isKept := !isPending || (deletion.Level == Intended && deletion.Reason != ReasonUnknown)
	if c := f.Cluster; isKept && c != nil && MayStillDelete(c.PVs[pvName], lastSeen(event), c.Now) {
		w.Cause += ": " + DescribeHold(c.PVs[pvName])
		return w, true
	}

	w.Cause += ", and is waiting for the deletion of that volume"
	switch {
	case deletion.Level >= Failing:
		w.Level = Blocked
		w.Cause += ", which is stuck: " + deletion.Cause
		w.HeldBy = pvName
	case deletion.Reason == ReasonCachesLag:
		w.Cause += ", about which " + deletion.Cause
	}
	return w, isPending
}

// waitForOtherCopies returns the wait of a PVC that --max-creates-per-source holds back. The sidecar
// records no event for that, but the operations ahead of the PVC have records. The wait is
// meaningless if isQueued is false.
func (f ClaimFacts) waitForOtherCopies() (_ Wait, isQueued bool) {
	if f.MaxCreatesPerSource == 0 {
		return Wait{}, false
	}
	ref, err := dataSourceOf(f.Claim)
	if err != nil || ref.Name == "" {
		return Wait{}, false
	}

	copies := 0
	for _, record := range lists.Filter(f.Records, isInProgress) {
		op := record.Operation
		if op.Claim.UID == f.Claim.UID {
			return Wait{}, false // The PVC's own operation has begun.
		}
		// In node deployment, the sidecar of each node counts only its own operations.
		isSameSidecar := op.Node == "" || op.Node == volume.SelectedNode(f.Claim)
		if isSameSidecar && copiesFrom(op, ref.KindName, ref.Namespace, ref.Name) {
			copies++
		}
	}

	// The wait is Intended because the queue may be long. If a copy ahead of the PVC hangs, that copy
	// counts as stuck.
	w := newWaitf(Intended, "WaitForOtherCopies",
		"other volumes are being created from %s %s/%s, and --max-creates-per-source allows %d at a time",
		ref.KindName, ref.Namespace, ref.Name, f.MaxCreatesPerSource)
	return w, copies >= f.MaxCreatesPerSource
}
