package e2e

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestUndeleteWaitsForALostNode(t *testing.T) {
	t.Parallel()
	const key = "local.example.com/node"
	s := &environment{t: t, World: sidecar.NewWorld(t, cluster.Shared(t), memdriver.Config{Topology: map[string]string{key: "any"}})}
	retired := s.Namespace + "-retired"
	other := s.Namespace + "-other"
	s.createNode(retired, map[string]string{key: retired})
	s.createNode(other, map[string]string{key: other})
	class := s.Class(t, fixture.Class("local").WaitForFirstConsumer().Annotation(wellknown.AnnDeleteDelay, "24h"))
	s.startLeader(controllerPod)
	s.Claim(t, fixture.Claim("data").Class(class).SelectedNode(retired))
	_, old := s.Bound(t, "data")

	nodes := s.Client.CoreV1().Nodes()
	if err := nodes.Delete(t.Context(), retired, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.release(old)
	s.Claim(t, fixture.Claim("data").Class(class).SelectedNode(other))
	recovered, _ := s.Bound(t, "data")

	admin := s.Cluster.Kubeconfig()
	for command, code := range map[string]int{"deleted": 0, "explain data": 0, "undelete data": 1, "undelete data --restart": 1} {
		s.wantAnswer(admin, command, code, "local to node "+retired+", which no longer exists")
	}
	s.wantAnswer(admin, "deleted -o json", 0, `"deletion": "scheduled"`)
	if claim, _ := s.Bound(t, "data"); claim.UID != recovered.UID {
		t.Error("the working PVC was replaced")
	}

	cluster.Create(t, nodes.Create, fixture.Node(retired, map[string]string{key: retired}))
	s.wantAnswer(admin, "undelete data", 0, "but not in use yet")
}
