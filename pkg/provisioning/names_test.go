package provisioning

import (
	"slices"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	namedUID = "0b1c2d3e-4f50-6172-8394-a5b6c7d8e9f0"
	laterUID = "ffffffff-4f50-6172-8394-a5b6c7d8e9f0"
)

func namingSettings() []Settings {
	template := func(text string) volume.NameTemplate { return volume.NameTemplate{Text: text, MaxLength: 63} }
	return []Settings{
		{VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1},
		{VolumeNamePrefix: "old", VolumeNameUUIDLength: 8},
		{VolumeNamePrefix: "pvc", VolumeNameUUIDLength: 32},
		{VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1, VolumeNameTemplate: template("${pvc.name}")},
		{VolumeNamePrefix: "pvc", VolumeNameUUIDLength: -1, VolumeNameTemplate: template("${pvc.namespace}-${pvc.name}")},
	}
}

// Whichever flags have named a PersistentVolume, it is recognized, and its deletion excludes the creation of its volume.
func TestNamesOfEarlierFlags(t *testing.T) {
	t.Parallel()
	claim := fixture.Claim("data").Namespace("shop").UID(namedUID).Obj()
	later := fixture.Claim("data").Namespace("shop").UID(laterUID).Obj()
	for i, before := range namingSettings() {
		name, err := before.ClaimVolumeName(claim)
		if err != nil {
			t.Fatal(err)
		}
		own, moved := fixture.PV(name).BoundTo(claim).Obj(), fixture.PV(name).BoundTo(later).Obj()
		for j, s := range namingSettings() {
			if !s.NamedForItsClaim(own) || s.IsEarlierName(name, own.Spec.ClaimRef) != (i != j) || s.NamedForItsClaim(moved) || s.IsEarlierName(name, moved.Spec.ClaimRef) {
				t.Errorf("settings %d mistake the claim of %s", j, name)
			}
			lock, _ := s.VolumeName(claim.UID)
			if !slices.Contains(s.LockNames(own), lock) {
				t.Errorf("settings %d lock %v for %s, without %s", j, s.LockNames(own), name, lock)
			}
			if (i == j || before.VolumeNameUUIDLength == -1) && !slices.Contains(s.LockNames(moved), lock) {
				t.Errorf("settings %d lock %v for %s with another claim, without %s", j, s.LockNames(moved), name, lock)
			}
		}
	}
	for _, name := range []string{"static", "disk-0b", namedUID} {
		if namingSettings()[0].NamedForItsClaim(fixture.PV(name).BoundTo(claim).Obj()) {
			t.Errorf("%s counts as made for the claim", name)
		}
	}
}
