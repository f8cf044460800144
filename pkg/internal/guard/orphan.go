package guard

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Orphan is an open operation whose claim does not need the volume any more.
type Orphan struct {
	Operation provisioning.Operation
	// Volume is the one that its request asks for.
	Volume provisioning.Volume
	// Others are the volumes of PersistentVolumes that may have the same directory.
	Others []provisioning.Volume
}

// End returns the input that ends the operation because its request must not be repeated; nil if it
// may be. A repeat can't help to clean up storage that is reused, because Leftover keeps it. And some
// drivers copy the data source again at each call, which overwrites the files that are there by then.
func (o Orphan) End() provisioning.Input {
	parameter := provisioning.ReusingParameter(o.Operation.Plan.Request.GetParameters())
	if parameter == "" {
		return nil
	}

	// Without a report, the operation ends only if it is certain that a PersistentVolume looks after its directory.
	for _, other := range o.Others {
		if HoldsDirectory(other, o.Volume) {
			return provisioning.VolumeInUse{Err: fmt.Errorf("PersistentVolume %s has its directory", other.Name)}
		}
	}

	const cause = "the PVC no longer needs it, and the request is not repeated because the parameter %s can select existing data"
	return provisioning.Abandoned{Reason: provisioning.ReportShared, Cause: fmt.Sprintf(cause, parameter)}
}

// HoldsDirectory reports whether it is certain that the PersistentVolume of holder looks after the
// directory of v, so that v needs no report.
func HoldsDirectory(holder, v provisioning.Volume) bool {
	isCertain := v.Directory.Host != "" && v.Directory.Erases(holder.Directory)
	return isCertain && holder.PV != nil && looksAfterDirectory(holder)
}

// looksAfterDirectory reports whether the PersistentVolume of v deletes its directory in the end, or retains it.
func looksAfterDirectory(v provisioning.Volume) bool {
	return Retains(v.PV) || (v.Directory.Known && !volume.DeletedWithoutVolume(v.PV))
}
