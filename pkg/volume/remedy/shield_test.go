package remedy

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func shielded(phase corev1.PersistentVolumePhase, claimUID string) *fixture.PVBuilder {
	claim := fixture.Claim("data").UID(claimUID).Obj()
	return fixture.PV("pv").Annotation(wellknown.AnnProvisionedBy, wellknown.ShieldPrefix+"d").Phase(phase).BoundTo(claim)
}

func TestShieldIsRemovedOnlyFromThePVThatWasSeen(t *testing.T) {
	t.Parallel()
	var (
		released  = shielded(corev1.VolumeReleased, "old").Obj()
		retained  = shielded(corev1.VolumeReleased, "old").Policy(corev1.PersistentVolumeReclaimRetain).Obj()
		reserved  = shielded(corev1.VolumeReleased, "").Obj()
		pending   = shielded(corev1.VolumePending, "").Obj()
		available = shielded(corev1.VolumeAvailable, "").Obj()
		bound     = shielded(corev1.VolumeBound, "new").Obj()
		again     = shielded(corev1.VolumeReleased, "new").Obj()
		foreign   = shielded(corev1.VolumeReleased, "old").Annotation(wellknown.AnnProvisionedBy, wellknown.ShieldPrefix+"e").Obj()
	)
	for name, tc := range map[string]struct {
		command hint.Line
		now     *corev1.PersistentVolume
		removes bool
	}{
		"erasing":                         {EraseShielded(released), released, true},
		"erasing, after a reservation":    {EraseShielded(released), reserved, false},
		"erasing, after the next release": {EraseShielded(released), again, false},
		"erasing, with another value":     {EraseShielded(released), foreign, false},
		"Retain":                          {RemoveStaleShield(retained), retained, true},
		"Delete is back":                  {RemoveStaleShield(retained), released, false},
		"Bound":                           {RemoveStaleShield(bound), bound, true},
		"the PVC has gone":                {RemoveStaleShield(bound), again, false},
		"Available":                       {RemoveStaleShield(available), available, true},
		"Pending, and then Available":     {RemoveStaleShield(pending), available, true},
		"Available, and then released":    {RemoveStaleShield(available), again, false},
		"a script that reserves":          {ClaimInScript(released, nil), released, false},
		"binding":                         {Bind(released, fixture.Claim("other").UID("new").Obj()), released, false},
	} {
		after, _ := pasteOn(t, tc.command, tc.now)
		if shield.Has(after) == tc.removes || shield.Provisioner(after) != shield.Provisioner(tc.now) {
			t.Errorf("%s: got %v, want the shield removed: %t", name, after.Annotations, tc.removes)
		}
	}
}

func TestBareShieldIsRemovedWithItsAnnotation(t *testing.T) {
	t.Parallel()
	pv := shielded(corev1.VolumeReleased, "old").Annotation(wellknown.AnnProvisionedBy, wellknown.ShieldPrefix).Obj()
	after, succeeded := pasteOn(t, EraseShielded(pv), pv)
	if _, found := after.Annotations[wellknown.AnnProvisionedBy]; found || !succeeded {
		t.Errorf("got %v and success %t, want no annotation", after.Annotations, succeeded)
	}
}

func TestOnlyTheErasingCommandRemovesTheProof(t *testing.T) {
	t.Parallel()
	pv := shielded(corev1.VolumeReleased, "old").Policy(corev1.PersistentVolumeReclaimRetain).Obj()
	pv = shield.AddWithProof(pv).AppliedTo(pv)
	erased, _ := pasteOn(t, EraseShielded(pv), pv)
	kept, _ := pasteOn(t, RemoveStaleShield(pv), pv)
	if shield.Has(erased) || shield.HasProof(erased) || shield.Has(kept) || !shield.HasProof(kept) {
		t.Errorf("the erasing command leaves %v, and the other %v", erased.Annotations, kept.Annotations)
	}
}
