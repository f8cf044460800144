package sweep

import (
	"cmp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	binder "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

const (
	// External-provisioner erases no volume that has had the shield, until the sidecar begins to delete it.
	erasedShielded rule = "erased although it was shielded"
	// A volume has the shield during its delay, and loses it once it is bound, offered or retained.
	unshielded rule = "waits without the shield"
	shieldLeft rule = "kept a shield that it doesn't need"
	// A driver may read provisioned-by during DeleteVolume.
	deletedUnderShield rule = "sent DeleteVolume for a shielded PV"
	// No PV has both the shield and the proof after the driver has got a DeleteVolume for its data.
	falseProof rule = "has the proof after DeleteVolume"
)

// The rules read these stored values themselves, so that they can't share a mistake with the sidecar.
const (
	shieldPrefix     = "delete-delay.csi-provisioner/"
	annIntact        = "provisioner.storage.kubernetes.io/intact"
	annDeletionBegun = "provisioner.storage.kubernetes.io/deletion-begun"
)

// shieldFacts are kept by the UID of each PV.
type shieldFacts struct {
	// promised has the PVs that have got the shield, and have had no reason to lose it since.
	promised map[types.UID]bool
	// dueSince has the time since which a PV has been Released with the policy Delete.
	dueSince map[types.UID]time.Time
	// firstCall has the first DeleteVolume that the driver has got for the data of a PV.
	firstCall map[types.UID]*deletion
}

func newShieldFacts() shieldFacts {
	return shieldFacts{promised: map[types.UID]bool{}, dueSince: map[types.UID]time.Time{}, firstCall: map[types.UID]*deletion{}}
}

func hasShield(v *pv) bool {
	return strings.HasPrefix(v.Annotations[binder.AnnDynamicallyProvisioned], shieldPrefix)
}

func needsShield(v *pv) bool { return v.Status.Phase == corev1.VolumeReleased && !isRetained(v) }

func hasProof(v *pv) bool {
	return v.Spec.ClaimRef != nil && v.Annotations[annIntact] == string(v.UID+"/"+v.Spec.ClaimRef.UID)
}

func hasDeletionBegun(v *pv) bool {
	return v.Spec.ClaimRef != nil && v.Spec.ClaimRef.UID != "" && v.Annotations[annDeletionBegun] == string(v.Spec.ClaimRef.UID)
}

// noteShield is called for each version of a PV.
func (w *world) noteShield(v *pv) {
	if needsShield(v) {
		w.dueSince[v.UID] = cmp.Or(w.dueSince[v.UID], time.Now())
	} else {
		delete(w.dueSince, v.UID)
	}

	switch {
	case hasShield(v):
		w.promised[v.UID] = true
	case !needsShield(v), hasDeletionBegun(v) && delayLeft(v, w.delay) <= 0:
		delete(w.promised, v.UID)
	}
	w.checkProof(v)
}

// isDueUnderRival reports whether the sidecar has had no time to shield the PV before external-provisioner saw it.
func (w *world) isDueUnderRival(v *pv) bool {
	return w.dueSince[v.UID].After(w.rival.started.Add(-moment))
}

// noteDeleteCall is called when the driver gets a DeleteVolume, even if it then refuses.
func (w *world) noteDeleteCall(place string, call *deletion) {
	for _, v := range pvs.all(w) {
		if placeOf(v) == place {
			w.firstCall[v.UID] = cmp.Or(w.firstCall[v.UID], call)
			w.checkProof(v)
		}
	}
}

func (w *world) checkProof(v *pv) {
	if w.firstCall[v.UID] != nil && hasShield(v) && hasProof(v) {
		w.violate(falseProof, v, v.Name)
	}
}

// checkUnshielded is called when a sidecar sends DeleteVolume. The call doesn't say which of several PVs
// with the handle it is for, so one without the shield is enough.
func (w *world) checkUnshielded(handle string) {
	candidates := slices.DeleteFunc(pvs.all(w), func(v *pv) bool { return !isProvisioned(v) || v.Spec.CSI.VolumeHandle != handle })
	if len(candidates) > 0 && !slices.ContainsFunc(candidates, func(v *pv) bool { return !hasShield(v) }) {
		w.violate(deletedUnderShield, candidates[0], describe(candidates[0]))
	}
}

// checkPromises is called when external-provisioner begins to erase a volume.
func (w *world) checkPromises(place string, call *deletion) {
	for _, v := range pvs.all(w) {
		// A shield that has come since the version that external-provisioner goes by is too late.
		isTooLate := v.UID == call.rivalsPV.UID && call.isDueUnderRival && hasShield(v)
		if placeOf(v) == place && w.promised[v.UID] && !isTooLate {
			w.violate(erasedShielded, v, describe(v))
		}
	}
}

// checkShields is called when nothing keeps the sidecar from its work.
func (w *world) checkShields() {
	lacksShield := func(v *pv) bool { return delayLeft(v, w.delay) > 0 && !hasShield(v) }
	// The usual patience would outlast the delay.
	for start := time.Now(); pvs.find(w, lacksShield) != nil; w.sleep(pause) {
		if v := pvs.find(w, lacksShield); time.Since(start) > lag {
			w.violate(unshielded, v, describe(v))
			break
		}
	}

	w.expectToEnd(shieldLeft, func() fakeapi.Object {
		if v := pvs.find(w, func(v *pv) bool { return hasShield(v) && !needsShield(v) }); v != nil {
			return v
		}
		return nil
	})
}
