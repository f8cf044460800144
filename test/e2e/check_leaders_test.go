package e2e

import (
	"context"
	"encoding/json"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// startLeader installs a workload, runs its sidecar, and returns when the confirmation of the manual passes.
func (tc workloadCase) startLeader(t *testing.T) (s *environment, ws *manual.Workstation, checkCommand string) {
	t.Helper()
	s, ws, checkCommand, template := tc.install(t)
	s.sidecar = sidecar.Start(t, s.containerOptions(s.createReadyPodOf(s.Namespace, template), 0))
	await.Eventually(t, "the sidecar serves", func(context.Context) (bool, error) {
		code, _ := ws.Try(checkCommand + " --serving")
		return code == 0, nil
	})
	return s, ws, checkCommand
}

// external-provisioner still runs for the same driver in another namespace.
func TestCheckNamesTwoLeaders(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it runs the command many times")
	s, ws, checkCommand := workloadCase{}.startLeader(t)
	old, _, _, template := workloadCase{pod: func(spec *corev1.PodSpec) { spec.Containers[0].Image = chartImage }}.install(t)
	cluster.Create(t, s.Client.CoordinationV1().Leases(old.Namespace).Create, &coordinationv1.Lease{
		Name: s.leaderLeaseName(),
		Spec: coordinationv1.LeaseSpec{
			HolderIdentity: &old.createReadyPodOf(old.Namespace, template).Name, LeaseDurationSeconds: new(int32(3600)), RenewTime: new(metav1.NowMicro()),
		},
	})
	for _, command := range []string{checkCommand, checkCommand + " --serving", strings.Replace(checkCommand, s.Namespace, old.Namespace, 1)} {
		output := oneLine(ws.Check(command, check.No, check.No))
		wantOutput(t, output, "Deployment "+s.Namespace+"/csi-provisioner holds")
		wantOutput(t, output, "Deployment "+old.Namespace+"/csi-provisioner (external-provisioner) holds")
	}
}

// The name of a leader lease lacks the dots of its driver's name, so it is never given out as that.
func TestCheckBeforeTheFirstClass(t *testing.T) {
	t.Parallel()
	for name, named := range map[string]bool{"the pod spec names the driver": true, "nothing names it": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, ws, checkCommand := workloadCase{
				prepare: func(s *environment) {
					if err := s.Client.StorageV1().StorageClasses().Delete(t.Context(), s.className, metav1.DeleteOptions{}); err != nil {
						t.Fatal(err)
					}
				},
				pod: func(spec *corev1.PodSpec) {
					if !named {
						spec.InitContainers[0].Args = nil
					}
				},
			}.startLeader(t)
			var report check.Report
			if err := json.Unmarshal([]byte(ws.Run(checkCommand+" -o json")), &report); err != nil {
				t.Fatal(err)
			}
			if want := map[bool]string{true: s.Driver.Name()}[named]; report.Driver != want || report.Works.Verdict != check.Undecided {
				t.Errorf("driver %q and %v, want driver %q and Unknown", report.Driver, report.Works, want)
			}
			if _, status := ws.Try("kubectl csi_provisioner status"); strings.Contains(status, "Driver "+s.leaderLeaseName()) {
				t.Error("status takes the lease's name for the driver's")
			}
		})
	}
}

func (s *environment) leaderLeaseName() string { return strings.ReplaceAll(s.Driver.Name(), ".", "-") }
