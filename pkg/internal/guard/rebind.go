package guard

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
)

// ReasonRebind is the Reason of a volume that waits because a pending claim may get it.
const ReasonRebind = "ClaimMayRebind"

// noClaimToRebind keeps a volume for a claim that came before the end of its delay, however late the sidecar serves it.
func noClaimToRebind(f *Facts) Verdict {
	claim := rebind.Facts{Settings: f.Settings, Claim: f.Claim, Class: f.Volume.Class, Circumstances: f.Circumstances}
	if !rebind.MayGet(claim, rebind.Volume{PV: f.Volume.PV, Delay: f.Delay}) {
		return Verdict{}
	}
	return Verdict{Cause: fmt.Errorf("the deletion waits because PVC %s was recreated in time, and may get the volume back. The events of the PVC say what it is waiting for", f.Volume.Claim)}
}

// NeedsMark reports whether the PersistentVolume must get the mark of rebind.MarkPatch before DeleteVolume is called. A
// delay is enough, because its class may ask for rebinding later.
func (f *Facts) NeedsMark() bool {
	return (rebind.Enabled(f.Volume.Class) || f.HadDelay()) && !rebind.DeletionBegun(f.Volume.PV)
}
