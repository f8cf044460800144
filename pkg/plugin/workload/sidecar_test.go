package workload_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

func find(t *testing.T, spec, container string) (*workload.Sidecar, error) {
	t.Helper()
	pod := &corev1.Pod{Namespace: "ns", Labels: map[string]string{"a/b": "label"}}
	if err := yaml.UnmarshalStrict([]byte(spec), &pod.Spec); err != nil {
		t.Fatal(err)
	}
	client := fake.NewClientset(&corev1.ConfigMap{
		Namespace: "ns", Name: "map", Data: map[string]string{"A": "mapped"},
	})
	s, err := workload.Find(t.Context(), client, pod, container)
	for _, action := range client.Actions() {
		if !action.Matches("get", "configmaps") {
			t.Errorf("request %v", action)
		}
	}
	return s, err
}

func TestFindRecognizesTheContainer(t *testing.T) {
	t.Parallel()
	const two = `containers: [{name: a, image: csi-provisioner}, {name: b, image: csi-provisioner}]`
	for _, tc := range []struct{ spec, container, want string }{
		{spec: `containers: [{name: disk-provisioner}, {name: b, image: "r/csi-provisioner:v6"}]`, want: "found b []"},
		{spec: `containers: [{name: provisioner-proxy}, {name: csi-provisioner}]`, want: "found csi-provisioner []"},
		{spec: `containers: [{name: provisioner, args: [--csi-address=/s]}]`, want: "found provisioner [--csi-address=/s]"},
		{spec: `initContainers: [{name: csi-provisioner, restartPolicy: Always}]`, want: "found csi-provisioner []"},
		{spec: `containers: [{name: csi-provisioner, command: [/csi-provisioner, -a], args: [-b]}]`, want: "[-a -b]"},
		{spec: `containers: [{name: csi-provisioner, command: [sh, -c, x]}]`, want: "starts sh"},
		{spec: `containers: [{name: csi-provisioner, command: [/shared/gate], args: [-own, /csi-provisioner, -a]}]`, want: "found csi-provisioner [-a]"},
		{spec: `containers: [{name: csi-provisioner, command: [/provisioner-gate, /csi-provisioner, -a], args: [-b]}]`, want: "[-a -b]"},
		{spec: `containers: [{name: csi-provisioner, command: [/shared/gate], args: [-a]}]`, want: "starts /shared/gate"},
		{spec: `containers: [{name: provisioner, image: csi-provisioner/driver}]`, want: "no container looks like"},
		{spec: `containers: [{name: nfs, image: nfs-subdir-external-provisioner}]`, want: "no container looks like"},
		{spec: two, want: "several containers look like csi-provisioner (a, b)"},
		{spec: two, container: "b", want: "found b []"},
		{spec: two, container: "c", want: "no container c"},
	} {
		s, err := find(t, tc.spec, tc.container)
		got := fmt.Sprint(err)
		if err == nil {
			got = fmt.Sprint("found ", s.Container.Name, " ", s.Args)
		}
		if !strings.Contains(got, tc.want) {
			t.Errorf("%s: %s, want %s", tc.spec, got, tc.want)
		}
	}
}

func TestSidecars(t *testing.T) {
	t.Parallel()
	const calls = "args: [--csi-address=/s]"
	for containers, want := range map[string]string{
		`{name: a, image: "r/csi-provisioner:v5"}, {name: driver}, {name: b, image: "r/csi-provisioner@sha256:0"}`: "a b",
		`{name: a-provisioner, image: mirror, ` + calls + `}, {name: b-provisioner, image: mirror, ` + calls + `}`: "a-provisioner b-provisioner",
		`{name: a, image: csi-provisioner}, {name: external-provisioner, image: driver}`:                           "a",
		`{name: a, image: csi-provisioner}, {name: driver, image: acme-csi-provisioner, ` + calls + `}`:            "",
	} {
		var spec corev1.PodSpec
		if err := yaml.UnmarshalStrict([]byte("containers: ["+containers+"]"), &spec); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, c := range workload.Sidecars(&spec) {
			got = append(got, c.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: %q, want %q", containers, got, want)
		}
	}
}

func TestFindExpandsVariables(t *testing.T) {
	t.Parallel()
	from := func(source string) string { return "env: [{name: A, valueFrom: {" + source + "}}]" }
	for _, tc := range []struct {
		env, want, unresolved string
		missing               int
	}{
		{env: `env: []`, want: "$(A)"},
		{env: `env: [{name: B, value: b}, {name: A, value: "$(B) $$(B) $B $(C) $("}, {name: C, value: c}]`, want: "b $(B) $B $(C) $("},
		{env: `envFrom: [{configMapRef: {name: map}}], env: [{name: A, value: "$(A)!"}]`, want: "mapped!"},
		{env: `envFrom: [{configMapRef: {name: map}, prefix: P}], env: [{name: A, value: "$(PA)"}]`, want: "mapped"},
		{env: `envFrom: [{secretRef: {name: s}}]`, want: "$(A)", unresolved: "Secret s"},
		{env: `envFrom: [{secretRef: {name: s}, prefix: P}]`, want: "$(A)"},
		{env: `envFrom: [{configMapRef: {name: gone}}]`, want: "$(A)", unresolved: "ConfigMap gone", missing: 1},
		{env: from(`fieldRef: {fieldPath: metadata.namespace}`), want: "ns"},
		{env: from(`fieldRef: {fieldPath: "metadata.labels['a/b']"}`), want: "label"},
		{env: from(`fieldRef: {fieldPath: spec.serviceAccountName}`), want: "default"},
		{env: from(`fieldRef: {fieldPath: status.podIP}`), want: "0.0.0.0"},
		{env: from(`configMapKeyRef: {name: map, key: A}`), want: "mapped"},
		{env: from(`configMapKeyRef: {name: gone, key: A, optional: true}`), want: "$(A)"},
		{env: from(`configMapKeyRef: {name: map, key: B}`), want: "$(A)", unresolved: "key B", missing: 1},
		{env: from(`secretKeyRef: {name: s, key: A}`), want: "$(A)", unresolved: "Secret s"},
	} {
		s, err := find(t, `containers: [{name: csi-provisioner, args: ["$(A)"], `+tc.env+`}]`, "")
		if err != nil {
			t.Fatal(err)
		}
		if s.Args[0] != tc.want || len(s.Env.Missing) != tc.missing {
			t.Errorf("%s: %q, missing %v; want %q and %d", tc.env, s.Args[0], s.Env.Missing, tc.want, tc.missing)
		}
		err = s.Env.Unresolved(s.Args[0])
		if (err == nil) != (tc.unresolved == "") || !strings.Contains(fmt.Sprint(err), tc.unresolved) {
			t.Errorf("%s: unresolved is %v, want %q", tc.env, err, tc.unresolved)
		}
	}
}

func TestParseRef(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]workload.Kind{
		"deploy/x": workload.Deployment, "deployment.apps/x": workload.Deployment, "StatefulSet/x": workload.StatefulSet,
		"ds/x": workload.DaemonSet, "pod/x": workload.Pod, "x": "", "deploy/": "", "job/x": "", "deploy/ns/x": "",
	} {
		if ref, err := workload.ParseRef(text); ref.Kind != want || (err == nil) != (ref.Name == "x") {
			t.Errorf("%s: %v, %v; want %q", text, ref, err, want)
		}
	}
}
