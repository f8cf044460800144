package waits

import (
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// The reasons of the events in which the sidecar puts off the work on a claim. They are those of the waits too.
const (
	ReasonWaitForDeletion   = "WaitForDeletion"
	ReasonWaitForSourceNode = "WaitForSourceNode"
)

// awaitedVolume finds the PersistentVolume in the message of an event WaitForDeletion.
var awaitedVolume = regexp.MustCompile(`\bpv/([a-z0-9.-]*[a-z0-9])`)

// deferral returns the wait that a working sidecar has decided for the claim, false for none.
func (f ClaimFacts) deferral(a Attempts) (Wait, bool) {
	if a.Sidecar.State == locate.Down {
		return Wait{}, false
	}
	if w, event := f.LastDeferral(a.Failure); event != nil {
		return w, true
	}
	if a.Failure.OfAttempt() {
		return Wait{}, false
	}
	return f.queued()
}

// LastDeferral returns the event in which the sidecar has put off the claim, and its wait; nil if none applies any more.
func (f ClaimFacts) LastDeferral(failure *Failure) (Wait, *corev1.Event) {
	reasons := []string{ReasonWaitForDeletion}
	if MayAwaitSourceNode(f.Claim) {
		reasons = append(reasons, ReasonWaitForSourceNode)
	}
	last := newestOf(f.Events, reasons...)
	if last == nil || f.attemptedSince(lastSeen(last), failure) {
		return Wait{}, nil
	}
	w, lasts := f.announced(last)
	if !lasts {
		return Wait{}, nil
	}
	return w.notBefore(last.FirstTimestamp.Time), last
}

// attemptedSince reports whether an attempt has failed or an operation has begun since then, which ends a deferral.
func (f ClaimFacts) attemptedSince(t time.Time, failure *Failure) bool {
	return failure.OfAttempt() && !failure.Last.Before(t) || slices.ContainsFunc(f.Records, func(r operations.Record) bool {
		return r.Operation != nil && r.Operation.Claim.UID == f.Claim.UID && !r.Since().Before(t)
	})
}

// MayAwaitSourceNode reports whether an event WaitForSourceNode of the claim would still apply.
func MayAwaitSourceNode(claim *corev1.PersistentVolumeClaim) bool {
	return volume.SelectedNode(claim) == "" && (claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil)
}

// announced returns the wait that an event has announced, false if the deletion that it names is over.
func (f ClaimFacts) announced(event *corev1.Event) (Wait, bool) {
	w, match := wait(Transient, event.Reason, event.Message), awaitedVolume.FindStringSubmatch(event.Message)
	if event.Reason != ReasonWaitForDeletion || match == nil || f.PVErr != nil {
		return w, true
	}
	deletion, pending := f.Deletion(match[1])
	w.Cause = "it gets the directory or handle of PersistentVolume " + match[1] + ", and is waiting for the deletion of that volume"
	if deletion.Level >= Failing {
		w.Level, w.Cause, w.HeldBy = Blocked, w.Cause+", which is stuck: "+deletion.Cause, match[1]
	}
	return w, pending
}

// queued returns the wait of a claim for its turn under --max-creates-per-source, false if it has none. The sidecar
// records no event for that, but the operations that are in its way have records.
func (f ClaimFacts) queued() (Wait, bool) {
	if f.MaxCreatesPerSource == 0 {
		return Wait{}, false
	}
	ref, err := source.Of(f.Claim, true)
	if err != nil || ref.Name == "" {
		return Wait{}, false
	}
	copies := 0
	for _, record := range f.Records {
		switch op := record.Operation; {
		case op == nil, record.Finished(), record.Forgotten:
		case op.Claim.UID == f.Claim.UID:
			return Wait{}, false
		case op.Node != "" && op.Node != volume.SelectedNode(f.Claim): // The sidecar of each node counts for itself.
		case op.Source.Kind == ref.KindName && op.Source.Namespace == ref.Namespace && op.Source.Name == ref.Name:
			copies++
		}
	}
	// The queue may be long. If a copy before the claim hangs, that one counts as stuck.
	return waitf(Intended, "WaitForOtherCopies", "other volumes are being created from %s %s/%s, and --max-creates-per-source allows %d at a time",
		ref.KindName, ref.Namespace, ref.Name, f.MaxCreatesPerSource), copies >= f.MaxCreatesPerSource
}
