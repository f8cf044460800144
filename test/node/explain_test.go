//go:build node

package node

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// The kubelet's Warning outlives the failure, so explain must go by the state of the pod.
func TestExplainFollowsAFailedMount(t *testing.T) {
	w := sidecar.NewWorld(t, sharedNode(t).cluster, memdriver.Config{NodeID: Name, Registration: RegistrationDir, Dir: t.TempDir()})
	cluster.Create(t, w.Client.StorageV1().CSIDrivers().Create, CSIDriver(w.Driver.Name()))
	sidecar.Start(t, w.Options())
	ws := manual.NewWorkstation(t, w)
	explainUntil := func(text string) (output string) {
		await.Until(t, "explain says "+text, func() bool {
			output = strings.Join(strings.Fields(ws.Run("kubectl csi-provisioner explain data -n "+w.Namespace)), " ")
			return strings.Contains(output, text)
		})
		return output
	}

	repair := w.Driver.Add(memdriver.Fail("NodeStageVolume", codes.Internal, 0))
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("plain"))))
	w.Bound(t, "data")
	w.Pod(t, Pod("app", "sleep 3600", "data"))
	const cause = "told to fail"
	if output := explainUntil(cause); !strings.Contains(output, "is bound, but pod app has not started on node "+Name+": FailedMount") {
		t.Error("the answer does not lead with the pod and its failed mount")
	}

	repair()
	if output := explainUntil("is not waiting for anything"); strings.Contains(output, cause) {
		t.Error("the answer still has the cause after the mount has succeeded")
	}

	ws.Run("kubectl delete pod/app pvc/data -n " + w.Namespace)
	w.Empty(t)
}
