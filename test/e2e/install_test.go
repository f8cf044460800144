package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/commands/check"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// createPodOf creates a pod of a workload, as its controller would. It is never scheduled.
func (s *environment) createPodOf(namespace string, template *corev1.PodTemplateSpec) *corev1.Pod {
	s.t.Helper()
	pod := &corev1.Pod{GenerateName: "sidecar-", Labels: template.Labels, Spec: template.Spec}
	pod.Spec.SchedulerName = "none"
	pods := s.Client.CoreV1().Pods(namespace)
	pod = cluster.Create(s.t, pods.Create, pod)

	// If the pod outlived its driver's class, the commands of other tests might take it for their sidecar.
	s.cleanUp(func(ctx context.Context) error { return pods.Delete(ctx, pod.Name, metav1.DeleteOptions{}) })
	return pod
}

// reportContainers writes the status of each container, as a kubelet would.
func (s *environment) reportContainers(pod *corev1.Pod, fill func(*corev1.ContainerStatus)) {
	s.t.Helper()
	pods := s.Client.CoreV1().Pods(pod.Namespace)
	statuses := func(containers []corev1.Container) []corev1.ContainerStatus {
		all := make([]corev1.ContainerStatus, len(containers))
		for i, c := range containers {
			all[i].Name = c.Name
			fill(&all[i])
		}
		return all
	}
	if err := cluster.Modify(s.t.Context(), pod.Name, pods.Get, pods.UpdateStatus, func(live *corev1.Pod) {
		live.Status.InitContainerStatuses = statuses(live.Spec.InitContainers)
		live.Status.ContainerStatuses = statuses(live.Spec.Containers)
	}); err != nil {
		s.t.Fatal(err)
	}
}

// mustServe provisions and deletes a volume. crashSafe is whether its operation is recorded while the driver works.
func (s *environment) mustServe(crashSafe bool) {
	s.t.Helper()
	before := len(s.Driver.Calls("CreateVolume"))
	blocked, release := memdriver.Block("CreateVolume")
	defer release()
	s.Driver.Add(blocked)
	claim := s.Claim(s.t, fixture.Claim("served").Class(s.defaultClass()))
	await.Eventually(s.t, "the driver is called", func(context.Context) (bool, error) {
		return len(s.Driver.Calls("CreateVolume")) > before, nil
	})
	leases := must[*coordinationv1.LeaseList](s.t)(s.Client.CoordinationV1().Leases("").List(s.t.Context(), metav1.ListOptions{}))
	recorded := slices.ContainsFunc(leases.Items, func(lease coordinationv1.Lease) bool {
		return strings.Contains(lease.Annotations[wellknown.AnnOperation], string(claim.UID))
	})
	if recorded != crashSafe {
		s.t.Errorf("the operation is recorded: %t, want %t", recorded, crashSafe)
	}
	release()
	s.Bound(s.t, claim.Name)
	s.DeleteClaim(s.t, claim.Name)
	s.Empty(s.t)
}

func (s *environment) deploymentTemplate(namespace, name string) *corev1.PodTemplateSpec {
	s.t.Helper()
	deployments := s.Client.AppsV1().Deployments(namespace)
	return &must[*appsv1.Deployment](s.t)(deployments.Get(s.t.Context(), name, metav1.GetOptions{})).Spec.Template
}

// Two drivers are installed as the manual says. Neither the second one nor the removal of either harms the other.
func TestInstallTwoDrivers(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "two installations")
	const page, name = "install.md", "csi-provisioner"
	demanding := memdriver.Config{Capabilities: memdriver.AllCapabilities()}
	first := &environment{World: sidecar.NewWorld(t, cluster.Shared(t), demanding, "base"), t: t}
	first.className = first.createSecretClass()
	second := &environment{World: newWorld(t), t: t}
	secondNamespace := second.Namespace + "-driver"
	ws := manual.NewWorkstation(t, first.World)

	if output := ws.Run(ws.Command(page, "kubectl apply -k deploy/")); strings.Contains(output, "Warning") {
		t.Error("the installation prints a warning")
	}
	ws.Values["NAMESPACE"], ws.Values["SECRET_NAMESPACE"] = name, first.Namespace
	allowSecrets(ws, page)
	ws.Values["NAMESPACE"] = secondNamespace
	ws.Save(page, "second-driver/kustomization.yaml")
	ws.Run(ws.Command(page, "kubectl apply -k second"))

	ws.Run("kubectl label namespace " + name + " pod-security.kubernetes.io/enforce=restricted")
	running := sidecar.Start(t, first.containerOptions(first.createReadyPodOf(name, first.deploymentTemplate(name, name)), 0))
	first.mustServe(true)
	first.mustProvision("shows-that-no-topology-is-needed")
	output := ws.Check(ws.Command(page, "kubectl csi-provisioner check")+" -o wide", check.Yes, check.Yes)
	if !strings.Contains(output, first.Driver.Name()+", because its pods hold") || strings.Contains(output, "not allowed to") {
		t.Error("want the driver of the leader lease, and no missing right")
	}

	uninstall := func(s *environment, directory string) {
		ws.Values["DRIVER"] = s.Driver.Name()
		ws.Values["DIRECTORY"] = directory
		ws.Run(ws.Command(page, "kubectl delete leases"))
		ws.Run(ws.Command(page, "kubectl delete -k"))
	}
	uninstall(second, "second-driver")
	first.deploymentTemplate(name, name)
	first.DeleteClaim(t, "shows-that-no-topology-is-needed")
	first.mustServe(true)

	ws.Run(ws.Command(page, "kubectl apply -k second"))
	running.Kill()
	uninstall(first, "deploy/install")
	sidecar.Start(t, second.containerOptions(second.createPodOf(secondNamespace, second.deploymentTemplate(secondNamespace, name)), 0))
	second.mustServe(true)
}

// The alert for a missing leader has a series also from a replica that never gets as far as the election.
func TestLeaderStatusBeforeTheElection(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	silent, release := memdriver.Block("Probe")
	defer release()
	w.Driver.Add(silent)
	o := w.Options("--leader-election")
	o.Kubeconfig = createLimitedAccount(t, w, rights{}) // its caches never sync
	running := sidecar.Start(t, o)
	wantOnly := func(name string) {
		await.Eventually(t, "the status of lease "+name+" is 0", func(ctx context.Context) (bool, error) {
			const series = "leader_election_master_status{"
			_, page, err := running.Get(ctx, "/metrics")
			return strings.Count(page, series) == 1 && strings.Contains(page, series+`name="`+name+`"} 0`), err
		})
	}
	wantOnly("")
	release()
	wantOnly(leaseName(w))
}
