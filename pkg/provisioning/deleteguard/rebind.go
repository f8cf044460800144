package deleteguard

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
)

// ReasonRebind is the Reason of a released volume that isn't deleted yet, because a recreated PVC with
// the name in its claimRef may get it back.
const ReasonRebind = "ClaimMayRebind"

// noClaimToRebind keeps a volume for a PVC that was recreated before the delete delay ended, however
// late the sidecar processes that PVC.
func noClaimToRebind(f *PVFacts) Verdict {
	claimFacts := rebind.BindingFacts{Settings: f.Settings, Claim: f.Claim, Class: f.Volume.Class, Circumstances: f.Circumstances}
	if !rebind.MayGet(claimFacts, rebind.PVWithDelay{PV: f.Volume.PV, Delay: f.Delay}) {
		return Verdict{}
	}
	return Verdict{Cause: fmt.Errorf(
		"the deletion waits because PVC %s was recreated in time, and may get the volume back. The events of the PVC say what it is waiting for",
		f.Volume.Claim)}
}

// NeedsMark reports whether the PV must get the annotation deletion-begun before DeleteVolume, so that no
// PVC gets it back. A delete delay is reason enough, because the class may enable rebinding later.
func (f *PVFacts) NeedsMark() bool {
	return (rebind.Enabled(f.Volume.Class) || f.HadDelay()) && !rebind.DeletionBegun(f.Volume.PV)
}
