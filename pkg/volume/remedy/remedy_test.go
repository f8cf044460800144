package remedy

import (
	"encoding/json"
	"strings"
	"testing"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// paste imitates a shell and the API server. It returns the claimRef afterward, and whether the command has succeeded.
func paste(t *testing.T, command hint.Line, ref corev1.ObjectReference) (corev1.ObjectReference, bool) {
	t.Helper()
	after, succeeded := pasteOn(t, command, &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{ClaimRef: &ref}})
	return *after.Spec.ClaimRef, succeeded
}

// pasteOn is like paste for a whole PersistentVolume, which it doesn't modify.
func pasteOn(t *testing.T, command hint.Line, pv *corev1.PersistentVolume) (*corev1.PersistentVolume, bool) {
	t.Helper()
	before, err := json.Marshal(pv)
	if err != nil {
		t.Fatal(err)
	}

	for alternative := range strings.SplitSeq(hint.Bare(command), " || ") {
		asJSON, err := yaml.ToJSON([]byte(strings.Split(alternative, `"`)[1]))
		if err != nil {
			t.Fatal(err)
		}
		patch, err := jsonpatch.DecodePatch(asJSON)
		if err != nil {
			t.Fatal(err)
		}
		if after, err := patch.Apply(before); err == nil {
			var patched corev1.PersistentVolume
			if err := json.Unmarshal(after, &patched); err != nil {
				t.Fatal(err)
			}
			return &patched, true
		}
	}
	return pv, false
}

func TestPatchAppliesOnlyToTheClaimRefThatWasSeen(t *testing.T) {
	t.Parallel()
	type ref = corev1.ObjectReference
	var (
		released         = ref{Namespace: "shop", Name: "data", UID: "old", ResourceVersion: "7"}
		reserved         = ref{Namespace: "shop", Name: "data"}
		rescued          = ref{Namespace: "shop", Name: "data", UID: "rescued"}
		reservedForOther = ref{Namespace: "shop", Name: "other"}
		moved            = ref{Namespace: "team", Name: "copy", UID: "new"}
	)
	waiting := fixture.Claim(moved.Name).Namespace(moved.Namespace).UID("new").Obj()
	volume := func(seen ref) *corev1.PersistentVolume {
		return &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{ClaimRef: &seen}}
	}

	for name, tc := range map[string]struct {
		command   hint.Line
		now, want ref
		succeeds  bool
	}{
		"in time":                        {Bind(volume(released), waiting), released, moved, true},
		"after a rescue":                 {Bind(volume(released), waiting), rescued, rescued, false},
		"after a reservation":            {Bind(volume(released), waiting), reserved, reserved, false},
		"a reservation, in time":         {Bind(volume(reserved), waiting), reserved, moved, true},
		"a reservation that was taken":   {Bind(volume(reserved), waiting), rescued, rescued, false},
		"a reservation that was changed": {Bind(volume(reserved), waiting), reservedForOther, reservedForOther, false},

		"a script":                            {ClaimInScript(volume(released), nil), released, reserved, true},
		"a script, again":                     {ClaimInScript(volume(released), nil), reserved, reserved, true},
		"a script, after a rescue":            {ClaimInScript(volume(released), nil), rescued, rescued, false},
		"a script, after --as-claim":          {ClaimInScript(volume(released), nil), reservedForOther, reservedForOther, false},
		"a script for a waiting PVC":          {ClaimInScript(volume(released), waiting), released, moved, true},
		"a script for a waiting PVC, again":   {ClaimInScript(volume(released), waiting), moved, moved, true},
		"a script for a PVC that is too late": {ClaimInScript(volume(released), waiting), rescued, rescued, false},
	} {
		if got, succeeded := paste(t, tc.command, tc.now); got != tc.want || succeeded != tc.succeeds {
			t.Errorf("%s: got %+v and success %t, want %+v and %t", name, got, succeeded, tc.want, tc.succeeds)
		}
	}
}
