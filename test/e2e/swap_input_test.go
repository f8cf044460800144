package e2e

import (
	"encoding/binary"
	"os"
	"os/exec"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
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

// These are the ways to run the post-renderer.
const (
	swapByFilter = "deploy/helm/post-render.sh my-driver/settings.yaml <my-driver/driver.yaml"
	swapByHelm3  = "helm3 template chart --post-renderer deploy/helm/post-render.sh --post-renderer-args my-driver/settings.yaml"
	swapByHelm4  = "helm plugin install deploy/helm >/dev/null && " +
		"helm template chart --post-renderer csi-provisioner --post-renderer-args my-driver/settings.yaml"
)

// prepareSwap returns a workstation without a kubeconfig, on which the command swaps the sidecar in the manifests.
func prepareSwap(t *testing.T, w *sidecar.World, command, manifests string) *manual.Workstation {
	t.Helper()
	if _, err := exec.LookPath("helm3"); command == swapByHelm3 && err != nil {
		t.Skip("Helm 3 is not installed: run `make tools test`")
	}
	if command == swapByHelm4 {
		requireHelm(t)
	}
	ws := manual.NewWorkstation(t, w)
	ws.Kubeconfig = ""
	swapCase{chart: "by-image"}.prepare(t, ws)
	ws.Write("my-driver/driver.yaml", manifests)
	ws.Write("chart/templates/driver.yaml", manifests)
	return ws
}

// The post-renderer passes on the objects that kubectl would read. It needs no kubeconfig for that.
func TestSwapReadsManifestsAsKubectlDoes(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	driver := string(must[[]byte](t)(os.ReadFile("testdata/swap/by-image.yaml")))
	windows := utf16.Encode([]rune("\ufeff" + strings.ReplaceAll(driver+oddObjects, "\n", "\r\n")))
	fromPowerShell := string(must[[]byte](t)(binary.Append(nil, binary.LittleEndian, windows)))
	json := string(must[[]byte](t)(yaml.YAMLToJSON([]byte(driver)))) + strings.ReplaceAll(plainObjects, "\n---\n", "\n")
	swapped := strings.Replace(driver, "mirror.example.com:5000/csi-provisioner:v6.3.0", swappedImage, 1)

	for name, tc := range map[string]struct{ command, input, refused string }{
		"YAML":                     {command: swapByFilter, input: driver + oddObjects},
		"as PowerShell saves YAML": {command: swapByFilter, input: fromPowerShell},
		"with CRLF":                {command: swapByFilter, input: strings.ReplaceAll(driver+oddObjects, "\n", "\r\n")},
		"with a byte-order mark":   {command: swapByFilter, input: "\ufeff" + driver + oddObjects},
		"several JSON objects":     {command: swapByFilter, input: json},
		"Helm 3":                   {command: swapByHelm3, input: driver + oddObjects},
		"Helm 4":                   {command: swapByHelm4, input: driver + oddObjects},
		"no objects":               {command: swapByFilter, input: "# nothing\n", refused: "no objects"},
		"a broken last document":   {command: swapByFilter, input: driver + "---\ndata: [\n", refused: "error parsing"},
		"an object that kustomize drops": {
			command: swapByFilter, refused: "would drop DaemonSet/local",
			input: driver + "---\n" + strings.Replace(driver, "{name: controller}", "{name: local, annotations: {config.kubernetes.io/local-config: 'true'}}", 1),
		},
		"a second run": {
			command: swapByFilter + " | deploy/helm/post-render.sh my-driver/settings.yaml", input: driver, refused: "already swapped",
		},
		"no workload": {command: swapByFilter, input: oddObjects, refused: "no Deployment, StatefulSet or DaemonSet"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ws := prepareSwap(t, w, tc.command, tc.input)
			if tc.refused != "" {
				wantRefusal(t, ws, tc.command, tc.refused)
				return
			}
			output := ws.Run(tc.command)
			if tc.command == swapByHelm4 {
				// Helm 4.2 adds this blank line itself, before any post-renderer sees the script.
				output = strings.Replace(output, "then\n\n", "then\n", 1)
			}
			if diff := cmp.Diff(objectsIn(t, swapped+"---"+plainObjects), objectsIn(t, output)); diff != "" {
				t.Errorf("objects (-want +got):\n%s", diff)
			}
		})
	}
}

// hooks are objects that Helm accepts, although their names aren't unique. Each has a label that is.
const hooks = `---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: csi-controller, labels: {id: account}}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: csi-controller, labels: {id: early-account}, annotations: {helm.sh/hook: pre-install}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: check, labels: {id: before}, annotations: {helm.sh/hook: pre-install}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {name: check, labels: {id: after}, annotations: {helm.sh/hook: post-install}}}
---
{apiVersion: batch/v1, kind: Job, metadata: {generateName: migrate-, labels: {id: unnamed}, annotations: {helm.sh/hook: pre-upgrade}}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: pull, labels: {id: first}, annotations: {a: '{"}', helm.sh/hook: pre-install}}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: pull, labels: {id: later}, annotations: {helm.sh/hook: pre-upgrade}}}
`

func TestSwapLeavesHooksAlone(t *testing.T) {
	t.Parallel()
	labeled := func(manifests string) map[string]any {
		objects := map[string]any{}
		for document := range strings.SplitSeq(manifests, "\n---\n") {
			var object unstructured.Unstructured
			if yaml.Unmarshal([]byte(document), &object.Object) == nil && object.GetLabels()["id"] != "" {
				objects[object.GetLabels()["id"]] = object.Object
			}
		}
		return objects
	}
	w := newWorld(t)
	driver := string(must[[]byte](t)(os.ReadFile("testdata/swap/by-image.yaml")))
	for name, command := range map[string]string{"a filter": swapByFilter, "Helm 3": swapByHelm3, "Helm 4": swapByHelm4} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			output := prepareSwap(t, w, command, driver+hooks).Run(command)
			wantOutput(t, output, swappedImage)
			if diff := cmp.Diff(labeled(hooks), labeled(output)); diff != "" || len(labeled(hooks)) != 7 {
				t.Errorf("objects (-want +got):\n%s", diff)
			}
		})
	}
}

// A webhook that is applied before its workload could refuse that workload.
func TestSwapKeepsTheOrder(t *testing.T) {
	t.Parallel()
	const (
		before = "---\n{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a}, spec: {template: {spec: {containers: [{name: a, image: a}]}}}}\n" +
			"---\n{apiVersion: v1, kind: Namespace, metadata: {name: a}}\n---\n"
		after = "---\n{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: a}}\n"
	)
	manifests := before + string(must[[]byte](t)(os.ReadFile("testdata/swap/by-image.yaml"))) + after

	output := prepareSwap(t, newWorld(t), swapByFilter, manifests).Run(swapByFilter + " | sed -n 's/^kind: //p'")
	want := []string{"StatefulSet", "Namespace", "Role", "RoleBinding", "DaemonSet", "ValidatingWebhookConfiguration"}
	if diff := cmp.Diff(want, strings.Fields(output)); diff != "" {
		t.Errorf("kinds (-want +got):\n%s", diff)
	}
}

func TestSwapRefusesMistypedSettings(t *testing.T) {
	t.Parallel()
	const (
		head = "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: csi-provisioner-swap\n" +
			"  annotations: {config.kubernetes.io/local-config: 'true'}\n"
		data  = "data:\n  namespace: storage\n"
		image = "  image: " + swappedImage + "\n"
	)
	w := newWorld(t)
	driver := string(must[[]byte](t)(os.ReadFile("testdata/swap/by-image.yaml")))
	for name, tc := range map[string]struct{ settings, refused string }{
		"a separate tag":         {data + "  image: example.com/csi-provisioner\n  tag: v1.0.0\n", `in "tag": write image as one text`},
		"an image as in a chart": {data + "  image: {repository: example.com/csi-provisioner, tag: v1}\n", `in "image": write image as one text`},
		"a capital letter":       {data + image + "  Port: '9811'\n", `unknown key "Port": data takes`},
		"a port beside data":     {data + image + "port: '9811'\n", `"port" outside of data: indent it`},
		"a port in metadata":     {"  port: '9811'\n" + data + image, `"metadata.port" outside of data`},
		"a space":                {data + "  image: '" + swappedImage + " '\n", `"image" is "` + swappedImage + ` ": remove`},
		"a line break":           {data + "  image: >\n    " + swappedImage + "\n", `"image" is "` + swappedImage + `\n": remove`},
		"no value":               {data + image + "  port:\n", `"port" has no value`},
		"no image":               {data, "need an image and a namespace"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ws := prepareSwap(t, w, swapByFilter, driver)
			ws.Write("my-driver/settings.yaml", head+tc.settings)
			wantRefusal(t, ws, swapByFilter, tc.refused)
		})
	}
}
