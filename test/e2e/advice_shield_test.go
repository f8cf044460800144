package e2e

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// removesShield matches both commands that remove a shield.
const removesShield = `kubectl patch pv .*~1provisioned-by`

func (in *incident) rollBackDuringDelay() {
	in.releaseShielded(in.data)
	in.operator.bringOriginalBack()
}

// bindByHand gives the volume to a new PVC, and leaves its shield alone.
func (in *incident) bindByHand() {
	claim := in.Claim(in.t, fixture.Claim("data").Class(in.class).Volume(in.data.pv.Name))
	in.changePV(in.data.pv.Name, func(pv *corev1.PersistentVolume) {
		pv.Spec.ClaimRef.UID, pv.Spec.ClaimRef.ResourceVersion = claim.UID, ""
	})
	in.wakeBinder("data")
	in.wantData()
}

func (in *incident) wantShieldRemoved() {
	in.awaitPV(in.data.pv.Name, "has its provisioner back", func(pv *corev1.PersistentVolume) bool {
		return !shield.Has(pv) && shield.Provisioner(pv) == in.Driver.Name()
	})
	in.wantIntact(in.data)
}

func (in *incident) wantStillShielded() {
	in.wantIntact(in.data)
	in.awaitPV(in.data.pv.Name, "has the shield", shield.Has)
}

var heldByShield = trouble{
	isAfterRollback: true,
	cause:           (*incident).rollBackDuringDelay,
	wantCured:       func(in *incident) { in.wantErasedByOriginal(in.data) },
	// The worst late paste finds the shield on a volume that has been used and released again.
	cureOtherwise: func(in *incident) func() {
		in.bindByHand()
		in.deleteData()
		return in.wantStillShielded
	},
}

var shieldOnBoundPV = trouble{
	isAfterRollback: true,
	cause: func(in *incident) {
		in.rollBackDuringDelay()
		in.bindByHand()
	},
	wantCured: (*incident).wantShieldRemoved,
	cureOtherwise: func(in *incident) func() {
		in.deleteData()
		return in.wantStillShielded
	},
}

var shieldOnRetainedPV = trouble{
	isAfterRollback: true,
	cause: func(in *incident) {
		in.rollBackDuringDelay()
		in.setReclaimPolicy(in.data.pv.Name, corev1.PersistentVolumeReclaimRetain)
	},
	wantCured: (*incident).wantShieldRemoved,
	cureOtherwise: func(in *incident) func() {
		in.setReclaimPolicy(in.data.pv.Name, corev1.PersistentVolumeReclaimDelete)
		return in.wantStillShielded
	},
}
