package volume

import (
	"maps"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

func claimWith(annotations, labels map[string]string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{Name: "data", Annotations: annotations, Labels: labels}
}

func TestAddClaimMetadata(t *testing.T) {
	t.Parallel()
	claim := claimWith(
		map[string]string{"team": "blue", "example.com/cost": "42", "example.com/note": "", wellknown.AnnProvisioningInProgress: "{}", wellknown.AnnSelectedNode: "n1"},
		map[string]string{"team": "red", "app.kubernetes.io/name": "db"},
	)
	for name, tc := range map[string]struct {
		claim   *corev1.PersistentVolumeClaim
		keys    ClaimKeys
		want    map[string]string // in addition to those of the class
		wantErr string
	}{
		"no keys":                       {claim: claim},
		"an annotation, not the label":  {claim: claim, keys: ClaimKeys{Annotations: Keys{"team"}}, want: map[string]string{"csi.storage.k8s.io/pvc/annotations/team": "blue"}},
		"a label, not the annotation":   {claim: claim, keys: ClaimKeys{Labels: Keys{"team"}}, want: map[string]string{"csi.storage.k8s.io/pvc/labels/team": "red"}},
		"keys that do not exist":        {claim: claim, keys: ClaimKeys{Annotations: Keys{"nope"}, Labels: Keys{"nope/*"}}},
		"a prefix, with an empty value": {claim: claim, keys: ClaimKeys{Annotations: Keys{"example.com/*"}}, want: map[string]string{"csi.storage.k8s.io/pvc/annotations/example.com/cost": "42", "csi.storage.k8s.io/pvc/annotations/example.com/note": ""}},
		"the annotation of pre-releases": {
			claim: claim, keys: ClaimKeys{Annotations: Keys{wellknown.AnnProvisioningInProgress, "provisioner.storage.kubernetes.io/*"}},
		},
		"keys of Kubernetes": {
			claim: claim, keys: ClaimKeys{Annotations: Keys{"volume.kubernetes.io/*"}, Labels: Keys{"app.kubernetes.io/*"}},
			want: map[string]string{"csi.storage.k8s.io/pvc/annotations/volume.kubernetes.io/selected-node": "n1", "csi.storage.k8s.io/pvc/labels/app.kubernetes.io/name": "db"},
		},
		"the maximum size": {
			claim: claimWith(map[string]string{"a": strings.Repeat("x", 4096-len("csi.storage.k8s.io/pvc/annotations/a"))}, nil),
			keys:  ClaimKeys{Annotations: Keys{"a"}},
			want:  map[string]string{"csi.storage.k8s.io/pvc/annotations/a": strings.Repeat("x", 4096-len("csi.storage.k8s.io/pvc/annotations/a"))},
		},
		"above the maximum size": {
			claim:   claimWith(map[string]string{"a": strings.Repeat("x", 4096-len("csi.storage.k8s.io/pvc/annotations/a")), "b": ""}, nil),
			keys:    ClaimKeys{Annotations: Keys{"a", "b"}},
			wantErr: "bytes, but the limit is 4096",
		},
		"a large annotation that is not selected": {claim: claimWith(map[string]string{"a": strings.Repeat("x", 5000)}, nil), keys: ClaimKeys{Annotations: Keys{"b"}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			parameters := map[string]string{"type": "ssd"}
			err := AddClaimMetadata(parameters, tc.claim, tc.keys)
			checkFailed(t, err, tc.wantErr)
			if err != nil {
				return
			}
			want := map[string]string{"type": "ssd"}
			maps.Copy(want, tc.want)
			if diff := cmp.Diff(want, parameters); diff != "" {
				t.Errorf("parameters (-want +got):\n%s", diff)
			}
		})
	}
}

// A StorageClass must not have the parameters for annotations and labels of the claim.
func TestParametersRefusesClaimMetadata(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"csi.storage.k8s.io/pvc/annotations/team", "csi.storage.k8s.io/pvc/labels/team"} {
		_, err := Parameters(map[string]string{key: "fake"})
		checkFailed(t, err, key)
	}
}

func TestCopiedToPV(t *testing.T) {
	t.Parallel()
	claim := claimWith(map[string]string{"team": "blue", "example.com/cost": "42"}, map[string]string{"team": "red", "app.kubernetes.io/name": "db"})
	keys := ClaimKeys{Annotations: Keys{"example.com/*", "nope"}, Labels: Keys{"app.kubernetes.io/*", "team"}}
	labels, annotations, err := CopiedToPV(claim, keys)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(claim.Labels, labels); diff != "" {
		t.Errorf("labels (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(map[string]string{"example.com/cost": "42"}, annotations); diff != "" {
		t.Errorf("annotations (-want +got):\n%s", diff)
	}
	labels["team"] = "mine"
	if claim.Labels["team"] != "red" {
		t.Error("the map is that of the claim")
	}
	for name, none := range map[string]ClaimKeys{"no keys": {}, "no matching ones": {Annotations: Keys{"x"}, Labels: Keys{"y"}}} {
		labels, annotations, err := CopiedToPV(claim, none)
		if labels != nil || annotations != nil || err != nil {
			t.Errorf("%s: %v, %v, %v, want none", name, labels, annotations, err)
		}
	}
	_, _, err = CopiedToPV(claimWith(map[string]string{"big": strings.Repeat("x", 200<<10)}, nil), ClaimKeys{Annotations: Keys{"big"}})
	checkFailed(t, err, "the limit is 196608")
}

// Keys of Kubernetes are never copied, whatever the patterns are.
func TestNeverCopiedToPV(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]bool{
		"volume.kubernetes.io/provisioner-deletion-secret-name": true, "volume.kubernetes.io/provisioner-deletion-secret-namespace": true,
		"volume.kubernetes.io/controller-modify-secret-name": true, "volume.beta.kubernetes.io/mount-options": true,
		"volume.beta.kubernetes.io/storage-class": true, "volume.alpha.kubernetes.io/node-affinity": true,
		"pv.kubernetes.io/provisioned-by": true, "pv.kubernetes.io/migrated-to": true, "pv.kubernetes.io/bound-by-controller": true,
		"pv.beta.kubernetes.io/gid": true, "topology.kubernetes.io/zone": true, "failure-domain.beta.kubernetes.io/zone": true,
		wellknown.AnnLastApplied: true, wellknown.AnnProvisioningInProgress: true, "kubernetes.io/createdby": true, "csi.storage.k8s.io/x": true,
		"Volume.Kubernetes.IO/x": true, "k8s.io/x": true,
		"app.kubernetes.io/name": false, "my-kubernetes.io/x": false, "kubernetes.io.example.com/x": false, "cluster.x-k8s.io/name": false,
		"kubernetes.io": false, "team": false, "example.com/kubernetes.io": false,
	} {
		if got := NeverCopiedToPV(key); got != want {
			t.Errorf("NeverCopiedToPV(%q) = %t, want %t", key, got, want)
		}
		prefix, _, _ := strings.Cut(key, "/")
		labels, annotations, err := CopiedToPV(claimWith(map[string]string{key: "v"}, map[string]string{key: "v"}), ClaimKeys{Annotations: Keys{key, prefix + "/*"}, Labels: Keys{key}})
		if err != nil {
			t.Fatal(err)
		}
		if copied := len(labels) + len(annotations); (copied == 0) != want {
			t.Errorf("%q: copied %v and %v", key, labels, annotations)
		}
	}
}

func TestParseKeys(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		patterns []string
		want     Keys
		wantErrs []string // a phrase of each line
	}{
		"none":                             {},
		"sorted, without duplicates":       {patterns: []string{"b", "a/*", "b"}, want: Keys{"a/*", "b"}},
		"keys with and without a prefix":   {patterns: []string{"team", "example.com/team", "Example.com/Team_1.x-y"}, want: Keys{"Example.com/Team_1.x-y", "example.com/team", "team"}},
		"an empty key":                     {patterns: []string{""}, wantErrs: []string{`"" is neither a key`}},
		"a wildcard alone":                 {patterns: []string{"*"}, wantErrs: []string{`"*": the only wildcard is /*`}},
		"a wildcard after an empty prefix": {patterns: []string{"/*"}, wantErrs: []string{`"/*" is neither a key nor a prefix`}},
		"a wildcard in a name":             {patterns: []string{"a*b"}, wantErrs: []string{`"a*b": the only wildcard`}},
		"a wildcard at the end of a name":  {patterns: []string{"example.com/te*"}, wantErrs: []string{`"example.com/te*": the only wildcard`}},
		"a wildcard in a prefix":           {patterns: []string{"*.example.com/*"}, wantErrs: []string{`"*.example.com/*": the only wildcard`}},
		"two wildcards":                    {patterns: []string{"example.com/**"}, wantErrs: []string{`the only wildcard`}},
		"a space before the key":           {patterns: []string{" a"}, wantErrs: []string{`" a" is neither a key`}},
		"a space in the prefix":            {patterns: []string{"example .com/*"}, wantErrs: []string{`"example .com/*" is neither a key`}},
		"two slashes":                      {patterns: []string{"a/b/*"}, wantErrs: []string{`"a/b/*" is neither a key`}},
		"a key that is too long":           {patterns: []string{strings.Repeat("k", 64)}, wantErrs: []string{"63"}},
		"several errors":                   {patterns: []string{"*", "ok", "a b"}, wantErrs: []string{`"*"`, `"a b"`}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := ParseKeys(tc.patterns)
			var lines []string
			if err != nil {
				lines = strings.Split(err.Error(), "\n")
			}
			if len(lines) != len(tc.wantErrs) {
				t.Fatalf("errors %q, want %d", lines, len(tc.wantErrs))
			}
			for i, want := range tc.wantErrs {
				if !strings.Contains(lines[i], want) {
					t.Errorf("error %q does not contain %q", lines[i], want)
				}
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("keys (-want +got):\n%s", diff)
			}
		})
	}
}

func TestKeysHas(t *testing.T) {
	t.Parallel()
	keys, err := ParseKeys([]string{"team", "example.com/*", "other.example.com/exact"})
	if err != nil {
		t.Fatal(err)
	}
	for key, want := range map[string]bool{
		"team": true, "teams": false, "tea": false, "x/team": false,
		"example.com/a": true, "example.com/": true, "example.com": false, "example.commerce/a": false, "sub.example.com/a": false, "Example.com/a": false,
		"other.example.com/exact": true, "other.example.com/exactly": false,
		"": false, "*": false,
	} {
		if got := keys.Has(key); got != want {
			t.Errorf("Has(%q) = %t, want %t", key, got, want)
		}
		if Keys(nil).Has(key) {
			t.Errorf("no patterns match %q", key)
		}
	}
}
