package guard

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// The types of the guards at which the command explain arranges its checks. It prints all types, so they are API.
const (
	DriverMatches  = "DriverMatches"
	RecordCleared  = "RecordCleared"
	VolumeUnshared = "VolumeUnshared"
)

// guard is a condition for DeleteVolume.
type guard struct {
	// kind and statement say what holds if the guard lets the volume pass.
	kind, statement string
	// reason and action are those of the Verdict if it does not, unless judge sets others.
	reason string
	action Action
	// annotations are those of the PersistentVolume that judge reads. The cache drops all that no row names.
	annotations []string
	// notForTwins is set for the check of the driver, and for the guards that ask the twins in turn.
	notForTwins bool
	// bindsCleanup is set if the guard also keeps the node clean-up from removing the PersistentVolume. That calls no
	// driver, so the guards that protect others from DeleteVolume do not concern it.
	bindsCleanup bool
	// judge returns a Verdict with a Cause if the guard holds the volume.
	judge func(f *Facts) Verdict
}

// guards are in the order in which they are asked. Each relies on those before it.
var guards = slices.Concat(
	[]guard{{
		kind: DriverMatches, statement: "the PersistentVolume belongs to this driver",
		action: Ignore, notForTwins: true, bindsCleanup: true, judge: driverMatches,
		annotations: []string{wellknown.AnnProvisionedBy, wellknown.AnnMigratedTo},
	}},
	releaseGuards(),
	[]guard{
		{
			kind: "ClaimDeleted", statement: "its PVC no longer exists, and no PVC in its namespace requests it",
			reason: "ClaimExists", action: AwaitCluster, bindsCleanup: true, judge: claimDeleted,
		},
		{
			kind: "DeleteDelayOver", statement: "it has no delete delay, or the delay has ended",
			reason: "DeleteDelay", action: AwaitDelay, bindsCleanup: true, judge: delayOver,
			annotations: []string{wellknown.AnnDeleteDelay, wellknown.AnnTemporary, wellknown.AnnBetaStorageClass},
		},
		// Only the node of a volume rebinds it. If that is gone, the claim waits until the clean-up has removed the volume.
		{
			kind: "NoClaimToRebind", statement: "no pending PVC with its old name might get it back",
			reason: ReasonRebind, action: AwaitUser, bindsCleanup: false, judge: noClaimToRebind,
			annotations: []string{wellknown.AnnRebind, wellknown.AnnRebindCopiedFor, wellknown.AnnDeletionBegun},
		},
		{
			kind: RecordCleared, statement: "no record of its CreateVolume call delays the deletion",
			reason: "InProgress", action: AwaitSidecar, bindsCleanup: false, judge: recordCleared,
		},
		{
			kind: VolumeUnshared, statement: "no other PersistentVolume with its handle holds the volume",
			reason: "Shared", action: AwaitUser, notForTwins: true, bindsCleanup: false, judge: volumeUnshared,
		},
		{
			kind: "VolumeDetached", statement: "the volume is not attached to any node",
			reason: "Attached", action: AwaitCluster, bindsCleanup: true, judge: detached,
		},
		{
			kind: "ClonesFinished", statement: "no clone of the volume is being created",
			reason: "CloneSource", action: AwaitSidecar, bindsCleanup: false, judge: clonesFinished,
		},
		// These two come last, because a PersistentVolume that is removed no longer protects its directory.
		{
			kind: "DirectoryUnshared", statement: "no other volume has its directory",
			reason: "Shared", action: AwaitUser, notForTwins: true, bindsCleanup: false, judge: directoryUnshared,
		},
		{
			kind: "NoDoubtfulTwin", statement: "it has had no delete delay, or no other volume may have its directory",
			reason: "Shared", action: AwaitUser, notForTwins: true, bindsCleanup: false, judge: noDoubtfulTwin,
			annotations: []string{wellknown.AnnDirectory},
		},
	},
)

// Checks returns the guards in their order.
func Checks() []provisioning.Check {
	checks := make([]provisioning.Check, len(guards))
	for i := range guards {
		checks[i] = guards[i].check()
	}
	return checks
}

// Annotations returns the annotations of PersistentVolumes that the guards read.
func Annotations() (keys []string) {
	for i := range guards {
		keys = append(keys, guards[i].annotations...)
	}
	return keys
}

func (g *guard) check() provisioning.Check {
	return provisioning.Check{Type: g.kind, Statement: g.statement}
}

// Judge returns the verdict of the first guard that holds the volume.
func Judge(f Facts) Verdict { return judge(&f, func(*guard) bool { return true }) }

// JudgeCleanup is Judge for the removal of a PersistentVolume whose nodes are gone. Of the Objects it needs only
// Settings, Claim, Asking and AttachmentsOf.
func (o Objects) JudgeCleanup(v provisioning.Volume, now time.Time) Verdict {
	f := o.ownFacts(v, now)
	return judge(&f, func(g *guard) bool { return g.bindsCleanup })
}

func appliesToTwins(g *guard) bool { return !g.notForTwins }

func judge(f *Facts, applies func(*guard) bool) Verdict {
	for i := range guards {
		g := &guards[i]
		if !applies(g) {
			continue
		}
		if v := g.judge(f); v.Cause != nil {
			v.Action = cmp.Or(v.Action, g.action)
			v.Reason = cmp.Or(v.Reason, g.reason)
			v.Guard = g.check()
			v.Passed = i
			return v
		}
	}
	return Verdict{Passed: len(guards)}
}

func driverMatches(f *Facts) Verdict {
	pv := f.Volume.PV
	this := f.Settings.Driver
	if f.Settings.OursPV(pv) {
		return Verdict{}
	}
	switch by, known := pv.Annotations[wellknown.AnnProvisionedBy]; {
	case known && !f.Settings.Serves(by):
		return Verdict{Cause: fmt.Errorf("it was provisioned by %q, and this is driver %q", by, this)}
	case pv.Spec.CSI != nil:
		return Verdict{Cause: fmt.Errorf("its driver is %q, and this is driver %q", pv.Spec.CSI.Driver, this)}
	}
	return Verdict{Cause: fmt.Errorf("it does not name driver %q", this)}
}

// releaseGuards returns the conditions that the PersistentVolume alone decides.
func releaseGuards() (all []guard) {
	for _, check := range volume.DeletionChecks() {
		all = append(all, guard{kind: check.Type, statement: check.Name, action: Ignore, bindsCleanup: true, judge: func(f *Facts) Verdict {
			if check.Passes(f.Volume.PV) {
				return Verdict{}
			}
			return Verdict{Cause: errors.New(check.Cause(f.Volume.PV))}
		}})
	}
	return all
}

func claimDeleted(f *Facts) Verdict {
	if err := f.Settings.CheckUnclaimed(f.Volume.PV, f.Claim); err != nil {
		return Verdict{Cause: err, Claim: f.Claim}
	}
	for _, claim := range f.Asking {
		// A claim of another namespace holds nothing, or any tenant could keep the volumes of the others.
		if claim.Namespace != f.Volume.Claim.Namespace {
			continue
		}
		if err := f.Settings.CheckUnclaimed(f.Volume.PV, claim); err != nil {
			return Verdict{Cause: err, Claim: claim}
		}
	}
	return Verdict{}
}

func delayOver(f *Facts) Verdict {
	if !f.isInDelay() {
		return Verdict{}
	}
	// If a twin retains the data, the volume stays in any case, and after the delay that twin might be gone. But a claim
	// that is created again needs the PersistentVolume itself.
	if f.isRetainedByTwin() && !rebind.Enabled(f.Volume.Class) {
		return Verdict{}
	}
	if f.Delay.Err != nil {
		return Verdict{Cause: f.Delay.Err, Reason: "InvalidDeleteDelay", Warns: true, Failing: true}
	}
	return Verdict{Cause: errors.New(f.Delay.String()), Until: f.Delay.Until.Add(f.Postponement)}
}

var errRecorded = errors.New("the deletion waits until the CreateVolume operation of the volume has ended and its Lease " +
	"is cleared. A call that got no response could recreate the volume. For details, run: " + hint.Plugin("operations"))

func recordCleared(f *Facts) Verdict {
	if !f.Recorded {
		return Verdict{}
	}
	return Verdict{Cause: errRecorded, Operation: true}
}

func detached(f *Facts) Verdict {
	a := f.Attachment
	if a == nil {
		return Verdict{}
	}
	cause := fmt.Errorf("persistentvolume %s is still attached to node %s by VolumeAttachment %s", f.Volume.Name, a.Spec.NodeName, a.Name)
	if !f.Settings.Capabilities.PublishUnpublish {
		cause = fmt.Errorf("%w. The driver attaches nothing, so that object can be deleted if it is left over and no pod uses the volume. "+
			"The volume is then deleted with its data", cause)
	}
	return Verdict{Cause: cause, Attachment: a}
}

// clonesFinished protects a source whose finalizer another sidecar has removed too early.
func clonesFinished(f *Facts) Verdict {
	for _, clone := range f.Clones {
		if clone.Until.IsZero() || f.Now.Before(clone.Until) {
			return Verdict{Cause: fmt.Errorf("the deletion waits while the volume is being cloned for PVC %s", clone.Claim)}
		}
	}
	return Verdict{}
}
