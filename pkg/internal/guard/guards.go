package guard

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// The types of the guards, beside those of volume.DeletionChecks. The command explain prints them, so they are API.
const (
	DriverMatches     = "DriverMatches"
	ClaimDeleted      = "ClaimDeleted"
	DeleteDelayOver   = "DeleteDelayOver"
	RecordCleared     = "RecordCleared"
	VolumeUnshared    = "VolumeUnshared"
	VolumeDetached    = "VolumeDetached"
	ClonesFinished    = "ClonesFinished"
	DirectoryUnshared = "DirectoryUnshared"
)

// guard is a condition for DeleteVolume. judge returns the zero Verdict if it is met.
type guard struct {
	kind, statement string
	judge           func(f *Facts) Verdict
}

// guards are in the order in which they are asked. Each relies on those before it.
var guards = slices.Concat(
	[]guard{{DriverMatches, "the PersistentVolume belongs to this driver", driverMatches}},
	releaseGuards(),
	[]guard{
		{ClaimDeleted, "its claim does not exist any more, and no claim of that name asks for it", claimDeleted},
		{DeleteDelayOver, "it has no delete delay, or that is over", delayOver},
		{RecordCleared, "no record of its CreateVolume call delays the deletion", recordCleared},
		{VolumeUnshared, "no other PersistentVolume has the volume", volumeUnshared},
		{VolumeDetached, "the volume is attached to no node", detached},
		{ClonesFinished, "no clone of the volume is being created", clonesFinished},
		// This one comes last, because a PersistentVolume that is removed no longer protects its directory.
		{DirectoryUnshared, "no other volume has its directory", directoryUnshared},
	},
)

// Checks returns the guards in their order.
func Checks() []provisioning.Check {
	checks := make([]provisioning.Check, len(guards))
	for i, g := range guards {
		checks[i] = g.check()
	}
	return checks
}

func (g guard) check() provisioning.Check {
	return provisioning.Check{Type: g.kind, Statement: g.statement}
}

// Judge returns the verdict of the first guard that holds the volume.
func Judge(f Facts) Verdict {
	for i, g := range guards {
		if verdict := g.judge(&f); verdict.Action != Delete {
			verdict.Guard, verdict.Passed = g.check(), i
			return verdict
		}
	}
	return Verdict{Passed: len(guards)}
}

func driverMatches(f *Facts) Verdict {
	pv, this := f.Volume.PV, f.Settings.Driver
	if f.Settings.OursPV(pv) {
		return Verdict{}
	}
	switch by, known := pv.Annotations[wellknown.AnnProvisionedBy]; {
	case known && !f.Settings.Serves(by):
		return Verdict{Action: Ignore, Cause: fmt.Errorf("it was provisioned by %q, and this is driver %q", by, this)}
	case pv.Spec.CSI != nil:
		return Verdict{Action: Ignore, Cause: fmt.Errorf("its driver is %q, and this is driver %q", pv.Spec.CSI.Driver, this)}
	}
	return Verdict{Action: Ignore, Cause: fmt.Errorf("it does not name driver %q", this)}
}

// releaseGuards returns the conditions that the PersistentVolume alone decides.
func releaseGuards() (all []guard) {
	for _, check := range volume.DeletionChecks() {
		all = append(all, guard{check.Type, check.Name, func(f *Facts) Verdict {
			if check.Passes(f.Volume.PV) {
				return Verdict{}
			}
			return Verdict{Action: Ignore, Cause: errors.New(check.Cause(f.Volume.PV))}
		}})
	}
	return all
}

func claimDeleted(f *Facts) Verdict {
	if err := f.Settings.CheckUnclaimed(f.Volume.PV, f.Claim); err != nil {
		return Verdict{Action: AwaitCluster, Cause: err}
	}
	return Verdict{}
}

func delayOver(f *Facts) Verdict {
	// If another PersistentVolume retains the data, the volume stays in any case. After the delay that one might be gone.
	if !f.Delay.Holds(f.Now) || slices.ContainsFunc(f.Others, Other.retains) {
		return Verdict{}
	}
	return Verdict{Action: AwaitDelay, Cause: errors.New(f.Delay.String()), Failing: f.Delay.Err != nil, Until: f.Delay.Until}
}

func (o Other) retains() bool {
	return o.PV != nil && o.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
}

var (
	errRecordsUnread = errors.New("the deletion waits until the Leases of operations are read: " +
		"an earlier process may have begun to create or copy the volume")
	errRecorded = errors.New("the deletion waits until the CreateVolume operation of the volume has ended and its Lease " +
		`is cleared: a call that got no answer could create the volume again; see "csi-provisioner operations"`)
)

func recordCleared(f *Facts) Verdict {
	switch {
	case f.RecordsUnread:
		return Verdict{Action: AwaitSidecar, Cause: errRecordsUnread, MayBeDeleting: true}
	case f.Recorded:
		return Verdict{Action: AwaitSidecar, Cause: errRecorded}
	}
	return Verdict{}
}

func detached(f *Facts) Verdict {
	if f.AttachedTo == "" {
		return Verdict{}
	}
	cause := fmt.Errorf("persistentvolume %s is still attached to node %s", f.Volume.Name, f.AttachedTo)
	return Verdict{Action: AwaitCluster, Cause: cause}
}

// clonesFinished protects a source whose finalizer another sidecar has removed too early.
func clonesFinished(f *Facts) Verdict {
	for _, clone := range f.Clones {
		if clone.Until.IsZero() || f.Now.Before(clone.Until) {
			cause := fmt.Errorf("the deletion waits while the volume is being cloned for claim %s", clone.Claim)
			return Verdict{Action: AwaitSidecar, Cause: cause}
		}
	}
	return Verdict{}
}
