package deleted

import (
	"cmp"
	"encoding/json"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// receipt is what undelete records on a PV, as JSON in the annotation wellknown.AnnUndeleted. A
// reservation erases the time of the release, and --as-claim erases the name of the deleted claim,
// so a repeated run couldn't find either without it. Later releases read this format too.
type receipt struct {
	// From is the name of the deleted claim. It is "" only in the zero receipt.
	From string `json:"from"`
	// To is the name of the claim that the command has bound or created, or "".
	To string `json:"to,omitempty"`
	// SafeUntil is the time before which no deletion could have begun. It is zero if the reservation
	// may have come too late.
	SafeUntil time.Time `json:"safeUntil,omitzero"`
	// Intact reports that the reservation had proof that no deletion had begun. It erases that proof.
	Intact bool `json:"intact,omitempty"`
	// Released is the time of the release. It is set only if SafeUntil is missing because a read has
	// failed, and lets a later run confirm the delete delay.
	Released time.Time `json:"released,omitzero"`
	// ReleasedFrom is the UID of the deleted claim. It is set only for a doubt about a volume that isn't
	// reserved yet, and tells that doubt from one about an earlier deletion.
	ReleasedFrom types.UID `json:"releasedFrom,omitempty"`
	// Restart is nil unless --restart has reserved the volume.
	Restart *restartRecord `json:"restart,omitempty"`
}

// isDoubtful reports whether the receipt is of a reservation that may have come too late.
func (r receipt) isDoubtful() bool { return r.From != "" && r.SafeUntil.IsZero() }

// restartRecord lets another run finish a restart, or see that it is finished.
type restartRecord struct {
	// VolumeUID is the UID of the PV on which the record was written.
	VolumeUID types.UID `json:"volumeUID"`
	// ClaimUID is the UID of the claim that the restart replaces.
	ClaimUID types.UID `json:"claimUID"`
	// Interim names the volume of that claim, if it was recreated with another volume.
	Interim string `json:"interim,omitempty"`
	// Claim is the copy from which the restart creates the new claim. It is nil if a StatefulSet
	// creates that claim, and once the restart is finished.
	Claim *savedClaim `json:"claim,omitempty"`
	// Finished reports that the new claim was Bound to the volume.
	Finished bool `json:"finished,omitempty"`
}

// receiptOf returns the receipt on a PV that has a claimRef. It returns the zero receipt if there
// is no valid one, or if the claimRef has got another name since it was written.
func receiptOf(pv *corev1.PersistentVolume) receipt {
	if r := parseReceipt(pv); cmp.Or(r.To, r.From) == pv.Spec.ClaimRef.Name {
		return r
	}
	return receipt{}
}

// parseReceipt returns the receipt on the PV whichever claim it is about, or the zero receipt.
func parseReceipt(pv *corev1.PersistentVolume) receipt {
	var r receipt
	if text := pv.Annotations[wellknown.AnnUndeleted]; text == "" || json.Unmarshal([]byte(text), &r) != nil {
		return receipt{}
	}
	return r
}

// hasReceiptWithoutProof reports whether any earlier rescue of the volume lacked proof that it was intact.
func hasReceiptWithoutProof(pv *corev1.PersistentVolume) bool {
	return pv.Annotations[wellknown.AnnUndeleted] != "" && !parseReceipt(pv).Intact
}

// receipt returns lastReceipt, or the zero receipt if the volume's claim has been deleted again.
func (v *volume) receipt() receipt {
	if v.state == released || v.state == terminating {
		return receipt{}
	}
	return v.lastReceipt
}

// hasDoubtedRelease reports whether the volume is released, and an earlier run has doubted that its
// data has survived this release.
func (v *volume) hasDoubtedRelease() bool {
	return v.state == released && v.lastReceipt.ReleasedFrom == v.pv.Spec.ClaimRef.UID
}

// formerName returns the name of the claim that had the volume before --as-claim renamed it, or "".
func (v *volume) formerName() string {
	if from := v.lastReceipt.From; from != v.claimKey.Name {
		return from
	}
	return ""
}

// lastRestart returns the restart in the receipt, or nil. In a cluster that was restored from a
// backup, the same receipt is on a PV with another UID, and there the restart doesn't count.
func (v *volume) lastRestart() *restartRecord {
	if record := v.receipt().Restart; record != nil && record.VolumeUID == v.pv.UID {
		return record
	}
	return nil
}

// isRescued reports whether undelete has brought the volume back into use.
func (v *volume) isRescued() bool { return v.state == inUse && v.receipt().From != "" }

// needsNewReceipt reports whether a reserved volume's receipt fails to record a doubt or the
// shield, or records a doubt that has ended. Otherwise a deadline stays even if it doesn't show that the
// volume was protected, because the PV may only have been restored from a backup.
func (s *clusterState) needsNewReceipt(p plan) bool {
	if p.safety.until.IsZero() {
		// A later run that can see the sidecar may have no doubt about a manual reservation.
		return p.receipt().From == "" && s.inventory.Err() == nil
	}
	// The shield is about to go, and the next run must still see that it has protected the volume.
	reliesOnShield := shield.Has(p.pv) && !p.receiptCovers(s.now)
	return p.receipt().isDoubtful() || reliesOnShield
}

// newReceipt returns the receipt that the plan's reservation writes. restart may be nil.
func (p plan) newReceipt(restart *restartRecord) receipt {
	r := receipt{
		// A renamed volume keeps its name from before --as-claim, so that this name still finds it.
		From:      cmp.Or(p.formerName(), p.claimKey.Name),
		SafeUntil: p.safety.until,
		Intact:    p.isIntact && !p.safety.until.IsZero(),
		Restart:   restart,
	}
	if r.isDoubtful() {
		r.Released = cmp.Or(p.safety.released, p.receipt().Released)
	}
	if p.target != p.claimKey && p.request.Claim != "" {
		// A repeated run looks for the name that was requested.
		r.From = p.request.Claim
	}

	finishesEarlierRun := p.receipt().To == p.target.Name
	isRenamed := r.From != p.target.Name
	if p.bindsClaim() || p.createsClaim() || finishesEarlierRun || isRenamed {
		r.To = p.target.Name
	}
	return r
}
