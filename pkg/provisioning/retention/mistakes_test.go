package retention

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const delayKey, rebindKey, ownersKey = wellknown.AnnDeleteDelay, wellknown.AnnRebind, wellknown.AnnTemporaryOwners

// classWith returns a class with annotations, given as keys and values in turn.
func classWith(pairs ...string) *fixture.ClassBuilder {
	b := fixture.Class("c").Provisioner("d")
	for pair := range slices.Chunk(pairs, 2) {
		b.Annotation(pair[0], pair[1])
	}
	return b
}

// wantMistake fails the test unless there is one mistake, which matches the pattern, or none for an empty pattern.
func wantMistake(t *testing.T, got []string, pattern string) {
	t.Helper()
	if len(got) != min(len(pattern), 1) || !regexp.MustCompile(pattern).MatchString(strings.Join(got, "")) {
		t.Errorf("got %q, want %q", got, pattern)
	}
}

func TestClassMistakes(t *testing.T) {
	t.Parallel()
	const write = "has no effect: write it as the annotation "
	for name, tc := range map[string]struct {
		class *fixture.ClassBuilder
		want  string
	}{
		"right settings":                    {classWith(delayKey, "7d", rebindKey, "always", ownersKey, "Pod, DataUpload"), ""},
		"an underscore":                     {classWith(domain+"/delete_delay", "72h"), write + delayKey},
		"another word":                      {classWith(domain+"/deletion-delay", "72h"), write + delayKey},
		"swapped letters":                   {classWith(domain+"/rebnid", "true"), write + rebindKey + "$"},
		"a short domain":                    {classWith("provisioner.storage.k8s.io/delete-delay", "72h"), write + delayKey},
		"a typo in the domain":              {classWith("provisoner.storage.kubernetes.io/deleteDelay", "72h"), write + delayKey},
		"no domain":                         {classWith("delete-delay", "72h"), write + delayKey},
		"a parameter":                       {classWith().Parameter(delayKey, "72h"), "^parameter .*" + write + delayKey},
		"a parameter beside the annotation": {classWith(delayKey, "72h").Parameter(delayKey, "72h"), ""},
		"a wrong key and value":             {classWith(domain+"/delay", "72"), write + ".*with a unit"},
		"no unit":                           {classWith(delayKey, "72"), `invalid value "72".*would shorten`},
		"shorter than the class's":          {classWith(delayKey, "72h", domain+"/delay", "2h"), "shorten the delay from 72h to 2h"},
		"longer than the class's":           {classWith(delayKey, "2h", domain+"/delay", "72h"), `with the value "2h"$`},
		"shorter than the flag":             {classWith(domain+"/delay", "0"), "shorten the delay from 1h to 0s"},
		"an invalid rebind":                 {classWith(rebindKey, "yes"), `invalid value "yes"`},
		"a resource for a kind":             {classWith(ownersKey, "pods"), "invalid value.*get no delete delay"},
		"an unknown key":                    {classWith(domain+"/keep", "1"), "is unknown"},
		"a key of volumes":                  {classWith(wellknown.AnnTemporary, "true"), "of PersistentVolumes"},
		"keys of others": {classWith("example.com/delete-delay", "1", "snapshot.storage.kubernetes.io/rebind", "1",
			"provisioner.storage.acme.io/delete-delay", "1", "storage.kubernetes.io/bind-mode", "1", "provisioner.storage.k8s.io/other", "1",
		).Parameter("rebind", "1").Parameter("delete-delay", "1"), ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantMistake(t, ClassMistakes(tc.class.Obj(), new(time.Hour)), tc.want)
		})
	}
}

func TestClaimMistakes(t *testing.T) {
	t.Parallel()
	claim := func(key, value string) *fixture.ClaimBuilder {
		return fixture.Claim("c").For("d").Annotation(key, value)
	}
	for name, tc := range map[string]struct {
		claim         *fixture.ClaimBuilder
		ofClass, want string
	}{
		"an opt-out":                 {claim(rebindKey, "false"), "true", ""},
		"what the class grants":      {claim(rebindKey, "true"), "true", ""},
		"an old marker":              {claim(wellknown.AnnProvisioningInProgress, "x"), "true", ""},
		"an opt-in":                  {claim(rebindKey, "true"), "false", "can only decline"},
		"more than the class grants": {claim(rebindKey, "always"), "true", "can only decline"},
		"an opt-out as a label":      {fixture.Claim("c").Label(rebindKey, "false"), "true", "^label .* the annotation " + rebindKey},
		"an invalid opt-out":         {claim(rebindKey, "no"), "true", `invalid value "no"`},
		"a delay":                    {claim(delayKey, "0"), "true", "no effect on a PVC.*Leave the class as it is"},
		"owners":                     {claim(ownersKey, "Pod"), "true", "Remove it$"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			wantMistake(t, ClaimMistakes(tc.claim.Obj(), classWith(rebindKey, tc.ofClass).Obj()), tc.want)
		})
	}
}

func TestShippedExamplesHaveNoMistakes(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("../../../deploy/examples/*.yaml")
	if err != nil {
		t.Fatal(err)
	}
	protected, claims := 0, 0
	for _, file := range files {
		content, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for document := range strings.SplitSeq(string(content), "\n---") {
			var object storagev1.StorageClass // It has the metadata of any kind.
			if err := yaml.Unmarshal([]byte(document), &object); err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			if object.Kind == wellknown.KindClaim {
				claims++
				wantMistake(t, ClaimMistakes(&corev1.PersistentVolumeClaim{ObjectMeta: object.ObjectMeta}, classWith().Obj()), "")
				continue
			}
			wantMistake(t, ClassMistakes(&object, nil), "")
			if OfClass(&object, Serving{}).Outcome == Kept {
				protected++
			}
		}
	}
	if protected == 0 || claims == 0 {
		t.Errorf("found %d classes with a delay and %d claims", protected, claims)
	}
}
