package volume

import (
	"maps"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
)

func TestParameters(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		parameters map[string]string
		want       map[string]string
		wantErr    string
	}{
		"nil":                           {want: map[string]string{}},
		"parameters without the prefix": {parameters: map[string]string{"type": "ssd", "": "odd"}, want: map[string]string{"type": "ssd", "": "odd"}},
		"deprecated parameters":         {parameters: map[string]string{"fsType": "xfs", "csiProvisionerSecretName": "s"}, want: map[string]string{"fsType": "xfs", "csiProvisionerSecretName": "s"}},
		"the prefix elsewhere than at the start of a key": {
			parameters: map[string]string{"a": "csi.storage.k8s.io/x", "x-csi.storage.k8s.io/x": "b", "csi.storage.k8s.io": "c"},
			want:       map[string]string{"a": "csi.storage.k8s.io/x", "x-csi.storage.k8s.io/x": "b", "csi.storage.k8s.io": "c"},
		},
		"the prefix in upper case":                {parameters: map[string]string{"CSI.storage.k8s.io/x": "y"}, want: map[string]string{"CSI.storage.k8s.io/x": "y"}},
		"an unknown key with the prefix":          {parameters: map[string]string{"csi.storage.k8s.io/x": "y"}, wantErr: `"csi.storage.k8s.io/x"`},
		"the prefix alone":                        {parameters: map[string]string{"csi.storage.k8s.io/": "y"}, wantErr: `"csi.storage.k8s.io/"`},
		"a known key in another case":             {parameters: map[string]string{"csi.storage.k8s.io/fsType": "xfs"}, wantErr: `"csi.storage.k8s.io/fsType"`},
		"a key that --extra-create-metadata adds": {parameters: map[string]string{"csi.storage.k8s.io/pvc/name": "c"}, wantErr: `the reserved prefix "csi.storage.k8s.io/"`},
		"several unknown keys, sorted": {
			parameters: map[string]string{"csi.storage.k8s.io/b": "", "csi.storage.k8s.io/c": "", "csi.storage.k8s.io/a": ""},
			wantErr:    `["csi.storage.k8s.io/a" "csi.storage.k8s.io/b" "csi.storage.k8s.io/c"]`,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			before := maps.Clone(tc.parameters)
			got, err := Parameters(tc.parameters)
			checkFailed(t, err, tc.wantErr)
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("parameters (-want +got):\n%s", diff)
			}
			if diff := cmp.Diff(before, tc.parameters); diff != "" {
				t.Errorf("the input has changed (-before +after):\n%s", diff)
			}
		})
	}
}

func TestParametersRemovesReservedKeys(t *testing.T) {
	t.Parallel()
	parameters := map[string]string{"csi.storage.k8s.io/fstype": "ext4", "type": "ssd"}
	for _, consumer := range []string{
		"", "provisioner-", "controller-publish-", "node-stage-", "node-publish-", "controller-expand-", "node-expand-", "controller-modify-",
	} {
		parameters["csi.storage.k8s.io/"+consumer+"secret-name"] = "s"
		parameters["csi.storage.k8s.io/"+consumer+"secret-namespace"] = "ns"
	}
	if listed := len(parameters) - 1; listed != len(knownReservedKeys) { // "type" belongs to the driver.
		t.Fatalf("this test lists %d reserved keys, but there are %d", listed, len(knownReservedKeys))
	}
	got, err := Parameters(parameters)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"type": "ssd"}, got); diff != "" {
		t.Errorf("parameters (-want +got):\n%s", diff)
	}
}

func TestFSType(t *testing.T) {
	t.Parallel()
	const prefixed = "csi.storage.k8s.io/fstype"
	for name, tc := range map[string]struct {
		parameters map[string]string
		def        string
		want       string
		wantErr    string
	}{
		"no parameters":                        {},
		"the default":                          {def: "ext4", want: "ext4"},
		"the reserved key":                     {parameters: map[string]string{prefixed: "xfs"}, def: "ext4", want: "xfs"},
		"the deprecated key":                   {parameters: map[string]string{"fstype": "xfs"}, def: "ext4", want: "xfs"},
		"the deprecated key in another case":   {parameters: map[string]string{"FsTyPe": "xfs"}, want: "xfs"},
		"an empty value":                       {parameters: map[string]string{prefixed: ""}, def: "ext4", want: "ext4"},
		"an empty value of the deprecated key": {parameters: map[string]string{"fsType": ""}, def: "ext4", want: "ext4"},
		"both keys":                            {parameters: map[string]string{prefixed: "xfs", "fsType": "xfs"}, wantErr: `["csi.storage.k8s.io/fstype" "fsType"]`},
		"both keys with empty values":          {parameters: map[string]string{prefixed: "", "fstype": ""}, def: "ext4", wantErr: "csi.storage.k8s.io/fstype"},
		"the deprecated key in two cases":      {parameters: map[string]string{"FSTYPE": "xfs", "fstype": "xfs"}, wantErr: `["FSTYPE" "fstype"]`},
		"the reserved key in another case":     {parameters: map[string]string{"csi.storage.k8s.io/fsType": "xfs"}, def: "ext4", want: "ext4"},
		"a letter outside of ASCII":            {parameters: map[string]string{"fſtype": "xfs"}, def: "ext4", want: "ext4"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got, err := FSType(tc.parameters, tc.def)
			checkFailed(t, err, tc.wantErr)
			if got != tc.want {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}

func TestResolveSecrets(t *testing.T) {
	t.Parallel()
	names := secret.Names{PVName: "pvc-1", ClaimName: "data", ClaimNamespace: "team-a"}
	// The first invalid pair is reported.
	order := []string{"provisioner", "controller-publish", "node-stage", "node-publish", "controller-expand", "node-expand", "controller-modify"}
	parameters := map[string]string{}
	for _, consumer := range order {
		parameters["csi.storage.k8s.io/"+consumer+"-secret-name"] = ""
	}
	for _, consumer := range order {
		_, err := ResolveSecrets(parameters, names)
		if err == nil || !strings.HasPrefix(err.Error(), consumer+" secret") {
			t.Fatalf("error %v, want the one of %s", err, consumer)
		}
		parameters["csi.storage.k8s.io/"+consumer+"-secret-name"] = consumer
		parameters["csi.storage.k8s.io/"+consumer+"-secret-namespace"] = "ns"
	}
	got, err := ResolveSecrets(parameters, names)
	if err != nil {
		t.Fatal(err)
	}
	ref := func(name string) *corev1.SecretReference { return &corev1.SecretReference{Name: name, Namespace: "ns"} }
	want := SecretRefs{
		Provisioner: ref("provisioner"), ControllerPublish: ref("controller-publish"), NodeStage: ref("node-stage"), NodePublish: ref("node-publish"),
		ControllerExpand: ref("controller-expand"), NodeExpand: ref("node-expand"), ControllerModify: ref("controller-modify"),
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("references (-want +got):\n%s", diff)
	}
	if got, err := ResolveSecrets(nil, names); err != nil || got != (SecretRefs{}) {
		t.Errorf("without parameters: %+v, %v", got, err)
	}
}

func TestEverySecretHasReservedParameters(t *testing.T) {
	t.Parallel()
	parameters := map[string]string{}
	for key := range knownReservedKeys {
		if strings.Contains(key, "-secret-") { // The default pair would hide a missing one.
			parameters[key] = "x"
		}
	}
	refs, err := ResolveSecrets(parameters, secret.Names{})
	if err != nil {
		t.Fatal(err)
	}

	for field, value := range reflect.ValueOf(refs).Fields() {
		if value.IsNil() {
			t.Errorf("SecretRefs.%s is missing from knownReservedKeys or from ResolveSecrets", field.Name)
		}
	}
	if fields := reflect.TypeFor[SecretRefs]().NumField(); len(parameters) != 2*fields {
		t.Errorf("%d Secret parameters are reserved, want a pair for each of the %d SecretRefs", len(parameters), fields)
	}
}

// The result has exactly the parameters without the reserved prefix. FSType accepts all keys.
func FuzzParameters(f *testing.F) {
	f.Add("type", "fsType", "csi.storage.k8s.io/fstype")
	f.Add("csi.storage.k8s.io/secret-name", "csi.storage.k8s.io/x", "")
	f.Add("fſtype", "FSTYPE", "csi.storage.k8s.io/")
	f.Fuzz(func(t *testing.T, a, b, c string) {
		in := map[string]string{a: "1", b: "2", c: "3"}
		got, err := Parameters(in)
		_, fsErr := FSType(in, "")
		for _, err := range []error{err, fsErr} {
			if err != nil {
				checkFailed(t, err, " ")
			}
		}
		if err != nil {
			return
		}
		for key, value := range in {
			if kept, ok := got[key]; ok == strings.HasPrefix(key, "csi.storage.k8s.io/") || ok && kept != value {
				t.Errorf("key %q: kept %v as %q", key, ok, kept)
			}
		}
		if len(got) > len(in) {
			t.Errorf("%v has more than %v", got, in)
		}
	})
}
