package deleteguard

import (
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// HasOwnDirectory reports whether the driver has made the directory of v for this volume alone, so
// that no other PVC can get it. It is false for a volume that has no directory. v must have a PV.
func HasOwnDirectory(v provisioning.BackingVolume) bool {
	// The path alone can mislead, because a PVC or a fixed directory can be named after a PV.
	classReuses := v.Class != nil && directory.ReusedBy(v.Class.Parameters) != ""
	return v.Directory.Known && !mayBeReused(v) && !classReuses
}
