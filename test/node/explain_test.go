//go:build node

package node

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	batchv1 "k8s.io/api/batch/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// user asks the plugin about a driver on the node.
type user struct {
	*environment
	t  *testing.T
	ws *manual.Workstation
}

func newUser(t *testing.T) user {
	t.Helper()
	w := sidecar.NewWorld(t, sharedNode(t).cluster, memdriver.Config{NodeID: Name, Registration: RegistrationDir, Dir: t.TempDir()})
	cluster.Create(t, w.Client.StorageV1().CSIDrivers().Create, CSIDriver(w.Driver.Name()))
	sidecar.Start(t, w.Options())
	return user{environment: &environment{World: w}, t: t, ws: manual.NewWorkstation(t, w)}
}

// kubectl returns the output as one line.
func (u user) kubectl(args string) string {
	return strings.Join(strings.Fields(u.ws.Run("kubectl "+args+" -n "+u.Namespace)), " ")
}

// askUntil repeats a command of the plugin until its output has the text. status warns only after five minutes.
func (u user) askUntil(command, text string) (output string) {
	u.t.Helper()
	err := wait.PollUntilContextTimeout(u.t.Context(), 5*time.Second, 5*time.Minute+await.Patience, true, func(context.Context) (bool, error) {
		output = u.kubectl("csi-provisioner " + command)
		return strings.Contains(output, text), nil
	})
	if err != nil {
		u.t.Fatalf("%s never says %q", command, text)
	}
	return output
}

// The kubelet's Warning outlives the failure, so explain must go by the state of the pod.
func TestExplainFollowsAFailedMount(t *testing.T) {
	w := newUser(t)
	repair := w.Driver.Add(memdriver.Fail("NodeStageVolume", codes.Internal, 0))
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("plain"))))
	w.Bound(t, "data")
	w.Pod(t, Pod("app", "sleep 3600", "data"))
	const cause = "told to fail"
	if output := w.askUntil("explain data", cause); !strings.Contains(output, "is bound, but pod app has not started on node "+Name+": FailedMount") {
		t.Error("the answer does not lead with the pod and its failed mount")
	}

	repair()
	if output := w.askUntil("explain data", "is not waiting for anything"); strings.Contains(output, cause) {
		t.Error("the answer still has the cause after the mount has succeeded")
	}

	w.kubectl("delete pod/app pvc/data")
	w.Empty(t)
}

// The kubelet marks the pod as ended before it unmounts, and records no event for the failure.
func TestPluginShowsAFailingUnmount(t *testing.T) {
	u := newUser(t)
	class := u.Class(t, fixture.Class("plain"))
	u.Claim(t, fixture.Claim("report").Class(class).Size("5Mi"))
	job := &batchv1.Job{Name: "report"}
	job.Spec.Template.Spec = Pod("", "true", "report").Spec
	cluster.Create(t, u.Client.BatchV1().Jobs(u.Namespace).Create, job)
	u.createSet(t, class, 1, "true")
	u.kubectl("wait job/report --for=condition=Complete --timeout=2m")
	u.kubectl("rollout status sts/set")

	const unmount = "an unmount may be failing"
	u.kubectl("rollout restart sts/set")
	await.Until(t, "the rolling update has finished", func() bool {
		if output := u.kubectl("csi-provisioner explain sts/set"); strings.Contains(output, "still Terminating") {
			t.Error("explain takes a rolling update for a trouble")
		}
		if output := u.kubectl("csi-provisioner status"); strings.Contains(output, "Warning:") {
			t.Error("status warns about a rolling update")
		}
		return strings.Contains(u.kubectl("rollout status sts/set --watch=false"), "complete")
	})

	repair := u.Driver.Add(memdriver.Fail("NodeUnpublishVolume", codes.Internal, 0))
	u.kubectl("delete pod/set-0 --wait=false")
	u.askUntil("explain pod/set-0", unmount)
	if output := u.askUntil("status", unmount); strings.Contains(output, "/report") {
		t.Error("status warns about the finished Job")
	}
	u.askUntil("explain job/report", "is not waiting for anything")

	repair()
	u.askUntil("explain sts/set", "is not waiting for anything")
	u.kubectl("delete sts/set job/report pvc/report")
	u.Empty(t)
}
