package guard

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Orphan is an open operation whose claim does not need the volume any more.
type Orphan struct {
	Operation provisioning.Operation
	// Volume is the one that its request asks for.
	Volume provisioning.Volume
	// HasSuccessor reports that another claim has the name of its claim.
	HasSuccessor bool
	// Others are the volumes of PersistentVolumes and of other operations that may have the same directory.
	Others []provisioning.Volume
}

// End returns the input that ends the operation because its request must not be repeated; nil if it may be. Some
// drivers copy the data source again at each call, and so overwrite what another claim has written to the directory.
func (o Orphan) End() provisioning.Input {
	parameters := o.Operation.Plan.Request.GetParameters()
	if o.Operation.Recovered && directory.ReusesAccessPoint(parameters) {
		return provisioning.Abandoned{Reason: provisioning.ReportShared, Cause: "the PVC no longer needs it, and the request of an earlier process is not repeated because with reuseAccessPoint it can " +
			"return the access point of another cluster"}
	}
	parameter := directory.ReusedBy(parameters)
	if parameter == "" {
		return nil
	}
	// Without a report, the operation ends only if it is certain that a PersistentVolume looks after its directory.
	for _, other := range o.Others {
		if HoldsDirectory(other, o.Volume) {
			return provisioning.VolumeInUse{Err: fmt.Errorf("PersistentVolume %s has its directory", other.Name)}
		}
	}
	var why string
	switch {
	case o.Operation.Recovered: // a claim may have come and gone while no process was looking
		why = "it was begun by an earlier process"
	case o.HasSuccessor:
		why = "another PVC has the name " + o.Volume.Claim.String()
	case len(o.Others) > 0:
		why = "volume " + o.Others[0].Name + " may have its directory"
	default:
		return nil
	}
	return provisioning.Abandoned{Reason: provisioning.ReportShared, Cause: fmt.Sprintf(
		"the PVC no longer needs it, and the request is not repeated because PVCs can share a directory with the parameter %s, and %s",
		parameter, why)}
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
