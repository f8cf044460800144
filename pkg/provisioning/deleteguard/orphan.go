package deleteguard

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Orphan is an operation (the CreateVolume calls for one PVC) that may have created a volume that its
// PVC no longer needs. The provisioner normally repeats the request to clean up that volume.
type Orphan struct {
	Operation provisioning.Operation
	// Volume is the volume that the request asks for. It has a handle if a call has returned one.
	Volume provisioning.BackingVolume
	// Others are the volumes of PersistentVolumes that may have the same handle or directory.
	Others []provisioning.BackingVolume
}

// End returns the state machine's input that ends the operation, or nil if the request may be repeated.
func (o Orphan) End() provisioning.Input {
	parameter := provisioning.ReusingParameter(o.Operation.Plan.Request.GetParameters())
	if parameter == "" {
		return o.endIfKept()
	}

	// The request reuses existing storage, which Leftover.Judge would keep, so a repeat can't clean it up.
	// A repeat can even do harm: some drivers copy the data source again, and overwrite the files there.
	// The administrator is told to look for the volume, unless a PV certainly takes care of its directory.
	for _, other := range o.Others {
		if HoldsDirectory(other, o.Volume) {
			return provisioning.VolumeInUse{Err: fmt.Errorf("PersistentVolume %s has its directory", other.Name)}
		}
	}

	const cause = "the PVC no longer needs it, and the request is not repeated because the parameter %s can select existing data. %s"
	return provisioning.Abandoned{
		Reason: provisioning.ReportShared,
		Cause:  fmt.Sprintf(cause, parameter, o.leftover().Inheritance()),
	}
}

// endIfKept ends the operation if its handle shows that the volume would be kept, and otherwise
// returns nil. An operation with such a handle is unfinished because its call overlapped a deletion
// of that handle. A repeat would recreate the volume, only to leak it. The first call may have
// recreated the volume already, so the volume is reported. No Lease has the handle, so after a
// restart the request is repeated, and the volume is kept and reported.
func (o Orphan) endIfKept() provisioning.Input {
	leftover := o.leftover()
	if leftover.Handle == "" || leftover.Judge() == Erase {
		return nil
	}
	if holder, found := BoundHolder(o.Volume, o.Others); found {
		return provisioning.VolumeInUse{Err: provisioning.InUseBy(holder.Name, leftover.Handle)}
	}

	const cause = "the PVC no longer needs it, and the request is not repeated. Unless it was deleted with an earlier PVC, %s. %s"
	return provisioning.Abandoned{
		Reason: provisioning.ReportShared,
		Cause:  fmt.Sprintf(cause, leftover.Explain(), leftover.Inheritance()),
	}
}

func (o Orphan) leftover() Leftover {
	return Leftover{Kind: Unclaimed, Operation: o.Operation, Handle: o.Volume.Handle}
}
