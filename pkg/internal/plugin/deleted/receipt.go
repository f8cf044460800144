package deleted

import (
	"cmp"
	"encoding/json"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// receipt is the value of wellknown.AnnUndeleted, which later releases read. A reservation erases the time of the
// release, and --as-claim the name of the claim, so a repeated command could not find either.
type receipt struct {
	// From is the name of the deleted claim. To is the name of the claim that the command has bound or created; "" for none.
	From string `json:"from"`
	To   string `json:"to,omitempty"`
	// SafeUntil is safety.until as it was before the write.
	SafeUntil time.Time `json:"safeUntil,omitzero"`
	// Restart is nil unless --restart has reserved the volume.
	Restart *restartRecord `json:"restart,omitempty"`
}

// restartRecord lets another run finish a restart, or see that it is finished.
type restartRecord struct {
	VolumeUID types.UID `json:"volumeUID"`
	// ClaimUID is that of the claim that is replaced, and Interim the name of its volume if that was another one.
	ClaimUID types.UID `json:"claimUID"`
	Interim  string    `json:"interim,omitempty"`
	// Claim is nil if a StatefulSet recreates the claim, and once the restart is finished.
	Claim    *savedClaim `json:"claim,omitempty"`
	Finished bool        `json:"finished,omitempty"`
}

// receiptOf returns what the command has left on the PersistentVolume. It is zero if the volume has got another name since.
func receiptOf(pv *corev1.PersistentVolume) (r receipt) {
	text := pv.Annotations[wellknown.AnnUndeleted]
	if text == "" || json.Unmarshal([]byte(text), &r) != nil || cmp.Or(r.To, r.From) != pv.Spec.ClaimRef.Name {
		return receipt{}
	}
	return r
}

// receipt is like lastReceipt, but also zero if the claim has been deleted again.
func (v *volume) receipt() receipt {
	if v.state == released || v.state == terminating {
		return receipt{}
	}
	return v.lastReceipt
}

// formerName returns the name of the claim that had the volume before --as-claim renamed it, or "".
func (v *volume) formerName() string {
	if from := v.lastReceipt.From; from != v.claim.Name {
		return from
	}
	return ""
}

// lastRestart returns the restart in the receipt, or nil. A cluster that was restored from a backup has the same receipt
// on another object, and there it doesn't count.
func (v *volume) lastRestart() *restartRecord {
	if record := v.receipt().Restart; record != nil && record.VolumeUID == v.pv.UID {
		return record
	}
	return nil
}

// isRescued reports whether undelete has brought the volume back into use.
func (v *volume) isRescued() bool { return v.state == inUse && v.receipt().From != "" }

// newReceipt returns the value of wellknown.AnnUndeleted after the write.
func (p plan) newReceipt(restart *restartRecord) receipt {
	// A volume keeps the name that it had before --as-claim, so that it can still be found by that name.
	r := receipt{From: cmp.Or(p.formerName(), p.claim.Name), SafeUntil: p.safe.until, Restart: restart}
	if p.target != p.claim { // A repeated run looks for the name that was requested.
		r.From = cmp.Or(p.request.Claim, r.From)
	}
	finishesEarlierRun := p.receipt().To == p.target.Name
	if p.binds() || p.creates() || finishesEarlierRun || r.From != p.target.Name {
		r.To = p.target.Name
	}
	return r
}
