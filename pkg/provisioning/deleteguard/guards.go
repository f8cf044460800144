package deleteguard

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// The command explain refers to these guards by name. It prints the type of every guard, so each is API.
const (
	DriverMatches  = "DriverMatches"
	RecordCleared  = "RecordCleared"
	VolumeUnshared = "VolumeUnshared"
)

// guard is a condition that must be met before DeleteVolume is called for a PersistentVolume (PV). A
// guard that isn't met is said to hold the volume.
type guard struct {
	// kind is the guard's type in the output of explain.
	kind string
	// statement says what is true if the guard lets the volume pass.
	statement string
	// reason and action are the defaults for the Verdict if the guard holds the volume.
	reason string
	action Action

	// annotations are the PV annotations that judge reads. The cache may drop those that no guard names.
	annotations []string
	// notForTwins skips the guard when the volume is judged as a twin (another volume with the same
	// handle or directory). It is set for the check of the driver, and for the guards about sharing.
	notForTwins bool
	// appliesToCleanup is set if the guard also applies when the PV of a lost node is removed. That
	// cleanup calls no driver, so it skips the guards that only protect others from DeleteVolume.
	appliesToCleanup bool
	// isForeseeable is set if the guard can tell that the volume will be kept before its PV is released.
	isForeseeable bool
	// judge returns a Verdict with a Cause if the guard holds the volume.
	judge func(f *PVFacts) Verdict
}

// guards are in the order in which they are evaluated. Each relies on those before it.
var guards = slices.Concat(
	[]guard{{
		kind: DriverMatches, statement: "the PersistentVolume belongs to this driver",
		action: Ignore, notForTwins: true, appliesToCleanup: true, judge: driverMatches,
		annotations: shield.Annotations(),
	}},
	releaseGuards(),
	[]guard{
		{
			kind: "ClaimDeleted", statement: "its PVC no longer exists, and no PVC in its namespace requests it",
			reason: "ClaimExists", action: AwaitCluster, appliesToCleanup: true, judge: claimDeleted,
		},
		{
			kind: "DeleteDelayOver", statement: "it has no delete delay, or the delay has ended",
			reason: "DeleteDelay", action: AwaitDelay, appliesToCleanup: true, judge: delayOver,
			annotations: []string{wellknown.AnnDeleteDelay, wellknown.AnnTemporary, wellknown.AnnBetaStorageClass},
		},
		// Only a volume's own node can give the volume back to a PVC. If that node is lost, the PVC
		// waits for the cleanup, so this guard must not block the cleanup.
		{
			kind: "NoClaimToRebind", statement: "no pending PVC with its old name might get it back",
			reason: ReasonRebind, action: AwaitUser, appliesToCleanup: false, judge: noClaimToRebind,
			annotations: []string{wellknown.AnnRebind, wellknown.AnnRebindCopiedFor, wellknown.AnnDeletionBegun},
		},
		{
			kind: RecordCleared, statement: "no record of its CreateVolume call delays the deletion",
			reason: "InProgress", action: AwaitSidecar, appliesToCleanup: false, judge: recordCleared,
		},
		{
			kind: VolumeUnshared, statement: "no other PersistentVolume with its handle holds the volume",
			reason: "Shared", action: AwaitUser, notForTwins: true, appliesToCleanup: false, judge: volumeUnshared,
		},
		{
			kind: "VolumeDetached", statement: "the volume is not attached to any node",
			reason: "Attached", action: AwaitCluster, appliesToCleanup: true, judge: detached,
		},
		{
			kind: "ClonesFinished", statement: "no clone of the volume is being created",
			reason: "CloneSource", action: AwaitSidecar, appliesToCleanup: false, judge: clonesFinished,
		},
		// These come last, because they may remove the PV, which then no longer protects its directory.
		{
			kind: "DirectoryUnshared", statement: "no other volume has its directory",
			reason: "Shared", action: AwaitUser, notForTwins: true, appliesToCleanup: false, judge: directoryUnshared,
		},
		{
			kind: "NotWholeExport", statement: "its directory is not a whole export",
			reason: "Shared", action: Keep, notForTwins: true, isForeseeable: true, judge: notWholeExport,
		},
		{
			kind: "NoDoubtfulTwin", statement: "no volume that may have its directory holds it",
			reason: "Shared", action: AwaitUser, notForTwins: true, appliesToCleanup: false, judge: noDoubtfulTwin,
			annotations: []string{wellknown.AnnDirectory},
		},
		{
			kind: "NoVolumeInside", statement: "its directory contains no other volume",
			reason: "Shared", action: Keep, notForTwins: true, isForeseeable: true, judge: noVolumeInside,
		},
		{
			kind: "NoPVLeadsInto", statement: "no hand-written PersistentVolume needs its files",
			reason: "Shared", action: AwaitUser, notForTwins: true, isForeseeable: true, judge: noPVLeadsInto,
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

// SharingChecks returns the guards that protect the data of other volumes.
func SharingChecks() (checks []provisioning.Check) {
	for i := range guards {
		if guards[i].isAboutSharing() {
			checks = append(checks, guards[i].check())
		}
	}
	return checks
}

func (g *guard) isAboutSharing() bool { return g.notForTwins && g.kind != DriverMatches }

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
func Judge(f PVFacts) Verdict { return firstVerdict(&f, func(*guard) bool { return true }) }

// JudgeCleanup decides whether a PV whose nodes are gone may be removed. Of the Objects, it needs
// only Settings, Claim, Asking and AttachmentsOf.
func (o Objects) JudgeCleanup(v provisioning.BackingVolume, now time.Time) Verdict {
	f := o.ownFacts(v, now)
	return firstVerdict(&f, func(g *guard) bool { return g.appliesToCleanup })
}

func appliesToTwins(g *guard) bool { return !g.notForTwins }

func firstVerdict(facts *PVFacts, applies func(*guard) bool) Verdict {
	for i := range guards {
		g := &guards[i]
		if !applies(g) {
			continue
		}
		if verdict := g.judge(facts); verdict.Cause != nil {
			verdict.Action = cmp.Or(verdict.Action, g.action)
			verdict.Reason = cmp.Or(verdict.Reason, g.reason)
			verdict.Guard = g.check()
			verdict.Passed = i
			return verdict
		}
	}
	return Verdict{Passed: len(guards)}
}

func driverMatches(f *PVFacts) Verdict {
	pv := f.Volume.PV
	driver := f.Settings.Driver
	if f.Settings.OursPV(pv) {
		return Verdict{}
	}
	switch provisioner, isProvisioned := shield.LookupProvisioner(pv); {
	case isProvisioned && !f.Settings.Serves(provisioner):
		return Verdict{Cause: fmt.Errorf("it was provisioned by %q, and this is driver %q", provisioner, driver)}
	case pv.Spec.CSI != nil:
		return Verdict{Cause: fmt.Errorf("its driver is %q, and this is driver %q", pv.Spec.CSI.Driver, driver)}
	}
	return Verdict{Cause: fmt.Errorf("it does not name driver %q", driver)}
}

// releaseGuards returns the conditions that the PersistentVolume alone decides.
func releaseGuards() (all []guard) {
	for _, check := range volume.DeletionChecks() {
		all = append(all, guard{
			kind:             check.Type,
			statement:        check.Name,
			action:           Ignore,
			appliesToCleanup: true,
			judge: func(f *PVFacts) Verdict {
				if check.Passes(f.Volume.PV) {
					return Verdict{}
				}
				return Verdict{Cause: errors.New(check.Cause(f.Volume.PV))}
			},
		})
	}
	return all
}

func claimDeleted(f *PVFacts) Verdict {
	if err := f.Settings.CheckUnclaimed(f.Volume.PV, f.Claim); err != nil {
		return Verdict{Cause: err, Claim: f.Claim}
	}
	for _, claim := range f.Asking {
		// A PVC in another namespace doesn't count, or any tenant could keep the volumes of the others.
		if claim.Namespace != f.Volume.Claim.Namespace {
			continue
		}
		if err := f.Settings.CheckUnclaimed(f.Volume.PV, claim); err != nil {
			return Verdict{Cause: err, Claim: claim}
		}
	}
	return Verdict{}
}

func delayOver(f *PVFacts) Verdict {
	if !f.isInDelay() {
		return Verdict{}
	}
	// If a twin has the policy Retain, the data stays anyway. Waiting would even be a risk, because
	// that twin might be gone after the delay. So the delay is skipped, unless the class lets a
	// recreated PVC get its volume back (rebinding). That PVC needs the PV itself.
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

func recordCleared(f *PVFacts) Verdict {
	if !f.Recorded {
		return Verdict{}
	}
	return Verdict{Cause: errRecorded, Operation: true}
}

func detached(f *PVFacts) Verdict {
	a := f.Attachment
	if a == nil {
		return Verdict{}
	}
	cause := fmt.Errorf("persistentvolume %s is still attached to node %s by VolumeAttachment %s",
		f.Volume.Name, a.Spec.NodeName, a.Name)
	if !f.Settings.Capabilities.PublishUnpublish {
		cause = fmt.Errorf("%w. The driver attaches nothing, so that object can be deleted if it is left over and no pod uses the volume. "+
			"The volume is then deleted with its data", cause)
	}
	return Verdict{Cause: cause, Attachment: a}
}

// clonesFinished holds a volume while it is being cloned. A finalizer on the source PVC normally
// prevents that case, but another sidecar may have removed the finalizer too early.
func clonesFinished(f *PVFacts) Verdict {
	for _, clone := range f.Clones {
		if clone.Until.IsZero() || f.Now.Before(clone.Until) {
			return Verdict{Cause: fmt.Errorf("the deletion waits while the volume is being cloned for PVC %s", clone.Claim)}
		}
	}
	return Verdict{}
}
