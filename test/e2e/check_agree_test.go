package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// --delete-delay is raised from 1h to 72h, but the new pod stays Pending. No sidecar runs, so the volume has no copy of
// the delay, and the commands can go only by the flag.
func TestAllCommandsAgreeOnTheDelayDuringARollout(t *testing.T) {
	t.Parallel()
	for name, hasLeader := range map[string]bool{"the old pod leads": true, "no pod leads": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _, _, template := workloadCase{args: []string{"--delete-delay=1h"}}.install(t)
			old := s.createReadyPodOf(s.Namespace, template)
			if hasLeader {
				cluster.Create(t, s.Client.CoordinationV1().Leases(s.Namespace).Create, &coordinationv1.Lease{
					Name: s.leaderLeaseName(),
					Spec: coordinationv1.LeaseSpec{
						HolderIdentity: new(old.Name + "_0123456789abcdef"), LeaseDurationSeconds: new(int32(3600)), RenewTime: new(metav1.NowMicro()),
					},
				})
			}
			args, deployments := template.Spec.Containers[0].Args, s.Client.AppsV1().Deployments(s.Namespace)
			args[slices.Index(args, "--delete-delay=1h")] = "--delete-delay=72h"
			if err := cluster.Modify(t.Context(), "csi-provisioner", deployments.Get, deployments.Update, func(d *appsv1.Deployment) {
				d.Spec.Template = *template
			}); err != nil {
				t.Fatal(err)
			}
			s.createPodOf(s.Namespace, template)
			pv := s.awaitPV(s.createReleased("data", s.className, "").Name, "is released", isReleased)
			after := func(delay time.Duration) string {
				return pv.Status.LastPhaseTransitionTime.Add(delay).UTC().Format(time.RFC3339)
			}

			for _, tc := range []struct{ command, known, unknown string }{
				{"check deploy/csi-provisioner -n " + s.Namespace, "kept for 1h", "--delete-delay, which is unknown"},
				{"status --driver=" + s.Driver.Name(), after(time.Hour), `"outcome": "Unknown"`},
				{"explain pv/" + pv.Name, after(time.Hour), "the value in force is unknown"},
				{"deleted -n " + s.Namespace, after(time.Hour), `"deletion": "unknown"`},
				{"undelete data -n " + s.Namespace, after(time.Hour), "--delete-delay is unknown"},
			} {
				words := strings.Fields(tc.command + " -o json")
				_, output, _ := runCommand(t, sidecar.Options{Kubeconfig: s.Cluster.Kubeconfig()}, words[0], words[1:]...)
				// undelete stores the deadline that it relied on in the PersistentVolume.
				live := must[*corev1.PersistentVolume](t)(s.Client.CoreV1().PersistentVolumes().Get(t.Context(), pv.Name, metav1.GetOptions{}))
				output += live.Annotations[wellknown.AnnUndeleted]
				want := tc.unknown
				if hasLeader {
					want = tc.known
				}
				promisesTemplate := strings.Contains(output, "for 72h") || strings.Contains(output, after(72*time.Hour))
				if promisesTemplate || !strings.Contains(output, want) {
					t.Errorf("%s: want %q and not the delay of the template, got:\n%s", tc.command, want, output)
				}
			}
		})
	}
}

// Like the hostpath driver, this StatefulSet has neither leader election nor a readiness probe, so only its log shows
// which program is running.
func TestCheckAndStatusAgreeWithoutLeaderElection(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts a control plane that can read the logs of pods")
	s, ws, check, template := workloadCase{
		cluster: cluster.StartForTest(t, rolloutCluster), manifest: "statefulset.yaml",
		class: fixture.Class("kept").Annotation(wellknown.AnnDeleteDelay, "72h"),
		pod: func(spec *corev1.PodSpec) {
			spec.Containers[0].Name, spec.Containers[0].ReadinessProbe = "external-provisioner", nil
		},
	}.install(t)
	k := newKubelet(s)
	template.Spec.NodeName = s.Namespace
	pod := s.createReadyPodOf(s.Namespace, template)
	serves := func() bool {
		code, _ := ws.Try(check + " --serving")
		return code == 0
	}
	wantServed := func(want bool) {
		t.Helper()
		status, _ := ask[struct{ Classes []struct{ Served bool } }](t, s.Cluster.Kubeconfig(), "status")
		plain := !strings.Contains(ws.Run(check), "might not be enforced")
		if serving := serves(); serving != want || plain != want || status.Classes[0].Served != want {
			t.Errorf("check --serving says %t, check %t and status %+v, want %t", serving, plain, status, want)
		}
	}
	wantServed(false)
	k.logs.Store(pod.Name, sidecar.Start(t, s.containerOptions(pod, 0)).Log)
	await.Eventually(t, "the sidecar serves", func(context.Context) (bool, error) { return serves(), nil })
	wantServed(true)
}
