package e2e

import (
	"encoding/binary"
	"os"
	"os/exec"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// oddObjects are manifests that kustomize refuses or changes, or that a careless way to normalize them would.
const oddObjects = `---
# This document has only a comment.
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: values
  labels:
    twice: first
    twice: last
  annotations:
    a: 'ends with \", null'
    empty:
    helm.sh/resource-policy: keep
    last:
immutable: yes
data:
  date: 2024-01-01
  quoted: "yes"
  text: "Zoë <a>\n---\n"
---
apiVersion: v1
kind: List
items:
- apiVersion: example.com/v1
  kind: Custom
  metadata:
    name: listed
  spec:
    annotations:
      empty:
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: hook
  annotations: {helm.sh/hook: pre-install, helm.sh/hook-weight: "-5"}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: folded
data:
  script: >
    if true; then
      exit
    fi
`

// plainObjects are the oddObjects as Kubernetes understands them.
const plainObjects = `
{"apiVersion": "v1", "kind": "ConfigMap", "immutable": true,
 "metadata": {"name": "values", "labels": {"twice": "last"},
   "annotations": {"a": "ends with \\\", null", "empty": "", "helm.sh/resource-policy": "keep", "last": ""}},
 "data": {"date": "2024-01-01", "quoted": "yes", "text": "Zoë <a>\n---\n"}}
---
{"apiVersion": "example.com/v1", "kind": "Custom", "metadata": {"name": "listed"}, "spec": {"annotations": {"empty": null}}}
---
{"apiVersion": "v1", "kind": "ConfigMap",
 "metadata": {"name": "hook", "annotations": {"helm.sh/hook": "pre-install", "helm.sh/hook-weight": "-5"}}}
---
{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "folded"}, "data": {"script": "if true; then\n  exit\nfi\n"}}
`

// objectsIn returns the objects of YAML documents by name, without the Role and the binding that the swap adds.
func objectsIn(t *testing.T, manifests string) map[string]any {
	t.Helper()
	objects := map[string]any{}
	for document := range strings.SplitSeq(manifests, "\n---\n") {
		var object map[string]any
		if err := yaml.Unmarshal([]byte(document+"\n"), &object); err != nil {
			t.Fatal(err)
		}
		if metadata, isObject := object["metadata"].(map[string]any); isObject {
			objects[metadata["name"].(string)] = object
		}
	}
	delete(objects, "csi-provisioner-leases:csi-controller")
	return objects
}

// The post-renderer passes on the objects that kubectl would read. It needs no kubeconfig for that.
func TestSwapReadsManifestsAsKubectlDoes(t *testing.T) {
	t.Parallel()
	const (
		filter = "deploy/helm/post-render.sh my-driver/settings.yaml <my-driver/driver.yaml"
		helm3  = "helm3 template chart --post-renderer deploy/helm/post-render.sh --post-renderer-args my-driver/settings.yaml"
		helm4  = "helm plugin install deploy/helm >/dev/null && " +
			"helm template chart --post-renderer csi-provisioner --post-renderer-args my-driver/settings.yaml"
	)
	w := newWorld(t)
	driver := string(must[[]byte](t)(os.ReadFile("testdata/swap/by-image.yaml")))
	windows := utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(driver+oddObjects, "\n", "\r\n")))
	fromPowerShell := string(must[[]byte](t)(binary.Append(nil, binary.LittleEndian, windows)))
	json := string(must[[]byte](t)(yaml.YAMLToJSON([]byte(driver)))) + strings.ReplaceAll(plainObjects, "\n---\n", "\n")
	swapped := strings.Replace(driver, "mirror.example.com:5000/csi-provisioner:v6.3.0", swappedImage, 1)

	for name, tc := range map[string]struct{ command, input, refused string }{
		"YAML":                     {command: filter, input: driver + oddObjects},
		"as PowerShell saves YAML": {command: filter, input: fromPowerShell},
		"several JSON objects":     {command: filter, input: json},
		"Helm 3":                   {command: helm3, input: driver + oddObjects},
		"Helm 4":                   {command: helm4, input: driver + oddObjects},
		"no objects":               {command: filter, input: "# nothing\n", refused: "no objects"},
		"a broken last document":   {command: filter, input: driver + "---\ndata: [\n", refused: "error parsing"},
		"an object that kustomize drops": {
			command: filter, refused: "would drop Secret/local",
			input: driver + "---\n{apiVersion: v1, kind: Secret, metadata: {name: local, annotations: {config.kubernetes.io/local-config: 'true'}}}",
		},
		"an object without a name": {
			command: filter, input: driver + "---\n{apiVersion: batch/v1, kind: Job, metadata: {generateName: a-}}",
			refused: "missing metadata.name",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := exec.LookPath("helm3"); tc.command == helm3 && err != nil {
				t.Skip("Helm 3 is not installed: run `make tools test`")
			}
			if tc.command == helm4 {
				requireHelm(t)
			}
			ws := manual.NewWorkstation(t, w)
			ws.Kubeconfig = ""
			swapCase{chart: "by-image"}.prepare(t, ws)
			ws.Write("my-driver/driver.yaml", tc.input)
			ws.Write("chart/templates/driver.yaml", tc.input)

			if tc.refused != "" {
				wantRefusal(t, ws, tc.command, tc.refused)
				return
			}
			output := ws.Run(tc.command)
			if tc.command == helm4 {
				// Helm 4.2 adds this blank line itself, before any post-renderer sees the script.
				output = strings.Replace(output, "then\n\n", "then\n", 1)
			}
			if diff := cmp.Diff(objectsIn(t, swapped+"---"+plainObjects), objectsIn(t, output)); diff != "" {
				t.Errorf("objects (-want +got):\n%s", diff)
			}
		})
	}
}
