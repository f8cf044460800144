package deleteguard

import (
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// HasOwnDirectory reports whether the driver has made the directory of v for this volume alone, so
// that no other PVC can get it. It is false for a volume that has no directory. v must have a PV.
func HasOwnDirectory(v provisioning.BackingVolume) bool {
	// The path alone can mislead, because a PVC or a fixed directory can be named after a PV.
	return v.Directory.Known && !mayBeReused(v) && !classReuses(v)
}

// isInReusedDirectory reports whether later PVCs are likely to get the directory of v. That is not so for
// the directory of an ordinary volume whose PV was recreated under another name.
func isInReusedDirectory(v provisioning.BackingVolume) bool {
	hasSharedName := mayBeReused(v) && !v.Directory.IsNamedAfterAVolume()
	return hasSharedName || (v.Directory.Known && classReuses(v))
}

func classReuses(v provisioning.BackingVolume) bool {
	return v.Class != nil && directory.ReusedBy(v.Class.Parameters) != ""
}
