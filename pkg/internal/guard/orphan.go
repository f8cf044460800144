package guard

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Orphan is an open operation whose claim does not need the volume any more.
type Orphan struct {
	Operation provisioning.Operation
	// Volume is the one that its request asks for.
	Volume provisioning.Volume
	// Succeeded reports that another claim has the name of its claim.
	Succeeded bool
	// Others are the volumes of PersistentVolumes and of other operations that may have the same directory.
	Others []provisioning.Volume
}

// End returns the input that ends the operation because its request must not be repeated; nil if it may be. Some
// drivers copy the data source again at each call, and so overwrite what another claim has written to the directory.
func (o Orphan) End() provisioning.Input {
	parameter := directory.ReusedBy(o.Operation.Plan.Request.GetParameters())
	if parameter == "" {
		return nil
	}
	for _, other := range o.Others {
		if other.PV != nil && !HasGivenUp(other.PV) && o.Volume.Directory.Same(other.Directory) {
			return provisioning.VolumeInUse{Err: fmt.Errorf("PersistentVolume %s has its directory", other.Name)}
		}
	}
	var why string
	switch {
	case o.Operation.Recovered: // a claim may have come and gone while no process was looking
		why = "it was begun by an earlier process"
	case o.Succeeded:
		why = "another claim has the name " + o.Volume.Claim.String()
	case len(o.Others) > 0:
		why = "volume " + o.Others[0].Name + " may have its directory"
	default:
		return nil
	}
	return provisioning.Abandoned{Reason: provisioning.ReportShared, Cause: fmt.Sprintf(
		"the claim does not need it any more, and the request is not repeated because claims can share a directory with the parameter %s, and %s",
		parameter, why)}
}
