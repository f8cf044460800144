package provisioning

import (
	"errors"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

func TestSharesData(t *testing.T) {
	t.Parallel()
	plain := &storagev1.StorageClass{}
	for name, tc := range map[string]struct {
		edit func(a, b *Volume)
		want bool
	}{
		"claims of one name":         {func(_, _ *Volume) {}, true},
		"one class has the template": {func(a, _ *Volume) { a.Class = plain }, true},
		"one class is gone":          {func(a, b *Volume) { a.Class, b.Class = plain, nil }, true},
		"no handle yet":              {func(_, b *Volume) { b.Handle = "" }, true},
		"the same handle":            {func(a, b *Volume) { *b = Volume{Handle: a.Handle, Class: plain} }, true},
		"no class has the template":  {func(a, b *Volume) { a.Class, b.Class = plain, plain }, false},
		"another namespace":          {func(_, b *Volume) { b.Claim.Namespace = "other" }, false},
		"known to differ": {func(a, b *Volume) {
			a.Directory, b.Directory = directory.Directory{Path: "a", Known: true}, directory.Directory{Path: "b", Known: true}
		}, false},
		"known to be the same":      {func(a, b *Volume) { a.Directory, *b = modelDirectory, Volume{Directory: modelDirectory} }, true},
		"no claims":                 {func(a, b *Volume) { a.Claim, b.Claim = types.NamespacedName{}, types.NamespacedName{} }, false},
		"one handle lacks the name": {func(_, b *Volume) { b.Handle = "vol-2" }, false},
		"only the volume's own name has it": {func(a, b *Volume) {
			a.Name, a.Handle, b.Name, b.Handle = "ns-data-1", "pool/ns-data-1", "ns-data-2", "pool/ns-data-2"
		}, false},
	} {
		a, b := volumeNamed("pv-1", nil), volumeNamed("pv-2", nil)
		if tc.edit(&a, &b); a.SharesData(b) != tc.want {
			t.Errorf("%s: got %t", name, !tc.want)
		}
	}
}

func TestCheckUnused(t *testing.T) {
	t.Parallel()
	verdict := func(err error) string {
		retained, kept := errors.AsType[*RetainedError](err)
		switch {
		case err == nil:
			return "delete"
		case errors.Is(err, ErrVolumeInUse):
			return "in use"
		case kept && retained.SamePlace():
			return "report"
		case kept:
			return "keep"
		}
		return "wait"
	}
	released := volumeNamed("pv-1", pvIn("1", corev1.VolumeReleased, corev1.PersistentVolumeReclaimDelete))
	// For a released volume and one without a PersistentVolume; with the same place, then with the same handle.
	for other, want := range map[successor][4]string{
		successorUnsaved:  {"wait", "wait", "wait", "in use"},
		successorBound:    {"wait", "wait", "wait", "in use"},
		successorRetained: {"report", "wait", "keep", "in use"},
		successorReleased: {"delete", "wait", "delete", "in use"},
	} {
		samePlace := successorVolumes[other][0]
		sameHandle := samePlace
		sameHandle.Handle = released.Handle
		got := [4]string{
			verdict(CheckUnused(released, []Volume{released, samePlace})),
			verdict(CheckUnused(volumeNamed("pv-1", nil), []Volume{samePlace})),
			verdict(CheckUnused(released, []Volume{released, sameHandle})),
			verdict(CheckUnused(volumeNamed("pv-1", nil), []Volume{sameHandle})),
		}
		if got != want {
			t.Errorf("successor %d: got %q, want %q", other, got, want)
		}
	}
}

func TestOnOtherNode(t *testing.T) {
	t.Parallel()
	local := &csi.Topology{Segments: map[string]string{"new-key": "a"}}
	for _, tc := range []struct {
		key, identity string
		want          bool
	}{
		{"new-key", "1-2-my-driver-b", false},
		{"old-key", "1-2-my-driver-a", false},
		{"old-key", "1-2-my-driver-b", true},
		{"old-key", "1-2-my-driver-b-my-driver-a", true},
		{"old-key", "", true},
	} {
		pv := &corev1.PersistentVolume{}
		pv.Spec.NodeAffinity = topology.Affinity([]*csi.Topology{{Segments: map[string]string{tc.key: "a"}}})
		pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{VolumeAttributes: map[string]string{wellknown.AttributeIdentity: tc.identity}}
		if got := (Settings{Driver: "my-driver"}).OnOtherNode(pv, "a", local); got != tc.want {
			t.Errorf("%+v: got %t", tc, got)
		}
	}
}
