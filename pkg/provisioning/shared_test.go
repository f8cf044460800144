package provisioning

import (
	"errors"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

func TestSharesData(t *testing.T) {
	t.Parallel()
	named := BackingVolume{Handle: "group#data#1", Claim: types.NamespacedName{Namespace: "ns", Name: "data"}}
	namesake := BackingVolume{Handle: "group#data#2", Claim: named.Claim}
	for name, tc := range map[string]struct {
		a, b BackingVolume
		want bool
	}{
		"the same handle":                  {named, BackingVolume{Handle: named.Handle}, true},
		"the same directory":               {BackingVolume{Directory: modelDirectory}, BackingVolume{Directory: modelDirectory}, true},
		"the claim's name in both handles": {named, namesake, false},
		"no handles yet":                   {},
	} {
		if tc.a.SharesData(tc.b) != tc.want {
			t.Errorf("%s: got %t", name, !tc.want)
		}
	}
}

func TestReportsAdviseNoDeletionOfASharedDirectory(t *testing.T) {
	t.Parallel()
	for share, advises := range map[string]bool{"common": false, "${pv.metadata.name}": true} {
		plan := &Plan{Request: &csi.CreateVolumeRequest{Name: "v", Parameters: map[string]string{"containerName": share}}}
		for _, r := range []Report{machine.LookFor(plan, ReportFailed, "why"), machine.reportSavedWithRetain(plan, "vol-123", ErrUnattended), machine.reportRetained(plan, "vol-123")} {
			if strings.Contains(strings.ToLower(r.Event.Message), "delete") != advises {
				t.Errorf("container %s: %s", share, r.Event.Message)
			}
		}
	}
}

func TestCheckUnused(t *testing.T) {
	t.Parallel()
	verdict := func(err error) string {
		switch {
		case err == nil:
			return "delete"
		case errors.Is(err, ErrVolumeInUse):
			return "in use"
		}
		return "wait"
	}
	unsaved := volumeNamed("pv-1", nil)
	for other, volumes := range successorVolumes {
		samePlace := volumes[0]
		if got := verdict(CheckUnused(unsaved, []BackingVolume{samePlace})); got != "wait" {
			t.Errorf("successor %d in the same place: got %q, want to wait", other, got)
		}

		sameHandle := samePlace
		sameHandle.Handle = unsaved.Handle
		if got := verdict(CheckUnused(unsaved, []BackingVolume{sameHandle})); got != "in use" {
			t.Errorf("successor %d with the same handle: got %q, want it in use", other, got)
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
