package e2e

import (
	"maps"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const readmePage = "../README.md"

// Each container of the README works in place of that of the manifest that it links to, and passes the README's steps.
func TestContainersOfTheReadme(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it installs and starts each workload")
	blocks := manual.Blocks(t, readmePage, "yaml")
	if len(blocks) != 2 {
		t.Fatalf("the README has %d YAML blocks, want a central container and one for each node", len(blocks))
	}
	zone := map[string]string{zoneKey: "a"}
	for manifest, tc := range map[string]struct{ block, kind, logs string }{
		"deployment.yaml": {block: blocks[0], kind: "deploy/", logs: "Successfully acquired lease"},
		"daemonset.yaml":  {block: blocks[1], kind: "ds/", logs: "Became the owner of the PVC"},
	} {
		t.Run(manifest, func(t *testing.T) {
			t.Parallel()
			var containers []corev1.Container
			if err := yaml.UnmarshalStrict([]byte(tc.block), &containers); err != nil {
				t.Fatal(err)
			}
			s, ws, _, template := workloadCase{
				manifest: manifest, driver: memdriver.Config{Topology: zone},
				prepare: func(s *environment) { s.createNode(s.Namespace, maps.Clone(zone)) },
				pod:     func(spec *corev1.PodSpec) { spec.Containers = containers },
			}.install(t)
			step := func(pattern string) string {
				return strings.Replace(ws.Command(readmePage, "kubectl csi-provisioner check "+pattern), "deploy/", tc.kind, 1)
			}
			pod := s.createReadyPodOf(s.Namespace, template)
			ws.Check(step("deploy/"), check.Yes, check.Yes)
			ws.Run(step(".* --print-rights"))

			o := s.containerOptions(pod, 0)
			o.Args = append(o.Args, "--node-deployment-base-delay=1ms", "-v=2")
			o.Env = append(o.Env, "POD_NAME="+pod.Name) // in place of the hostname
			s.sidecar = sidecar.Start(t, o)
			s.mustServe(true)
			s.waitForLog(tc.logs)
			if manifest == "deployment.yaml" { // Without leader election, the proof is the log, which only a kubelet serves.
				ws.Run(step(".* --serving"))
			}
		})
	}
}
