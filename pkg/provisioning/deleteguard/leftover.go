package deleteguard

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Leftover is a volume that the driver has returned for a claim, and that will never be bound to it.
// It might be storage that existed before the request, because CSI doesn't say whether a volume is new.
type Leftover struct {
	Kind      LeftoverKind
	Operation provisioning.Operation
	Handle    string

	// Flaw says why an Unusable volume doesn't fit its request.
	Flaw error
	// NameMayBeTruncated reports that the driver may have ignored the part of the name that is unique.
	NameMayBeTruncated bool
	// Orphaned reports that the claim of an Unusable volume no longer needs a volume.
	Orphaned bool
}

// LeftoverKind says why a volume is left over.
type LeftoverKind int

const (
	// Unusable is a volume that doesn't fit its request, for example because it is too small.
	Unusable LeftoverKind = iota
	// Rejected is a volume whose PersistentVolume was rejected, and whose claim was then deleted.
	Rejected
	// Extra is a second volume for a claim that another process has served.
	Extra
	// Unclaimed is a volume whose claim no longer needs it. Saving its PersistentVolume would erase
	// it, because Kubernetes releases that PersistentVolume immediately.
	Unclaimed
)

// Fate says whether a Leftover is erased, or why it is kept.
type Fate int

const (
	// KeepTruncated keeps a volume that may belong to another claim with a similar name.
	KeepTruncated Fate = iota
	// KeepImported keeps a volume that is too small, in a class with the reclaim policy Retain.
	KeepImported
	// KeepOlder keeps a volume that seems to be named after a parameter or its claim.
	KeepOlder
	// KeepReused keeps a volume whose class reuses directories or access points, or imports a volume.
	KeepReused
	// KeepRetained keeps an unusable volume, in a class with the reclaim policy Retain, that an earlier
	// process has requested for a claim that no longer needs it. external-provisioner forgets such a
	// request when it restarts, so it would never delete the volume.
	KeepRetained
	// Erase allows the deletion of the volume.
	Erase
)

// Judge decides whether the provisioner may erase the volume. The first case that matches applies.
// The policy Retain alone protects neither an Extra volume nor one that lacks its content source.
//
// After Erase, the provisioner makes two more checks itself. First, it reads whether a PersistentVolume
// uses the data. That can change at any time, so the read comes right before DeleteVolume.
//
// Second, it deletes nothing for an unattended operation, which is one whose PVC another provisioner
// may have served. Judge can't keep that volume, because keeping it ends the operation. While the
// PVC needs a volume, a new operation would then begin, which wouldn't count as unattended.
func (l Leftover) Judge() Fate {
	plan := l.Operation.Plan
	switch {
	case l.Kind == Unusable && l.NameMayBeTruncated:
		return KeepTruncated
	case plan.MayBeImported(l.Flaw):
		return KeepImported
	case provisioning.MayBeOlder(plan.Request, l.Handle):
		return KeepOlder
	case provisioning.ReusingParameter(plan.Request.GetParameters()) != "":
		return KeepReused
	case l.Orphaned && l.Operation.Recovered && plan.ClassRetains():
		return KeepRetained
	}
	return Erase
}

// Explain returns the clause that tells a user what happens to the volume, and why.
func (l Leftover) Explain() string {
	var why string
	switch l.Judge() {
	case KeepTruncated:
		why = "it may have the data of another PVC"
	case KeepImported:
		why = "it may have been imported"
	case KeepOlder:
		why = "it is named after a parameter or the PVC and may have existed before the request"
	case KeepReused:
		parameter := provisioning.ReusingParameter(l.Operation.Plan.Request.GetParameters())
		why = fmt.Sprintf("the parameter %s can select data that existed before the request", parameter)
	case KeepRetained:
		why = "its StorageClass specifies Retain"
	case Erase:
		return fmt.Sprintf("volume %q is deleted", l.Handle)
	}
	return fmt.Sprintf("volume %q is kept, because %s", l.Handle, why)
}

// Inheritance tells a user what a kept volume means for later claims, without a final period.
func (l Leftover) Inheritance() string {
	const inherited = "A later PVC, such as the next one of this name, can inherit its files, even those of an unfinished copy"
	parameter := provisioning.ReusingParameter(l.Operation.Plan.Request.GetParameters())
	if parameter == provisioning.ImportingParameter {
		return "A later PVC that imports the volume gets its data"
	}
	if parameter != "" {
		// Other PVCs can use the directory under other handles, so nobody is told to remove it.
		return inherited + ". To start empty, use a StorageClass that gives each volume its own directory"
	}
	// The condition comes before the advice, because long events are truncated.
	return inherited + ", and a larger PVC can stay Pending. " +
		"To start empty, and only if no PersistentVolume uses its data and nobody needs it, remove the volume in the storage system"
}
