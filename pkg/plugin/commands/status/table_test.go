package status

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/golden"
)

// The plugin does this before it runs a command, and these tests print answers without one.
func init() { query.RememberCommands() }

// deploy adds the Deployment whose pod holds the leader Lease.
func (s *clusterState) deploy() {
	spec := corev1.PodSpec{Containers: []corev1.Container{{Name: "csi-provisioner", Image: "example.com/csi-provisioner:v1.1.0"}}}
	w := workload.Of(&appsv1.Deployment{
		Namespace: "storage", Name: "controller",
		Spec: appsv1.DeploymentSpec{Template: corev1.PodTemplateSpec{Spec: spec}, Replicas: new(int32(1))},
	})
	pod := w.Pod.DeepCopy()
	pod.Name, pod.Status.ContainerStatuses = "controller-5d8f7c6b9d-x2x7q", []corev1.ContainerStatus{{Name: "csi-provisioner", Ready: true}}
	opts := options.New(options.Environment{PodNamespace: pod.Namespace})
	opts.Election.Enabled = true
	s.Leases[0].Namespace, s.Leases[0].Spec.HolderIdentity = pod.Namespace, new(pod.Name+"_0123456789abcdef")
	s.Sidecars = []*locate.Deployed{{
		Workload: w, Container: &spec.Containers[0], Pods: []*corev1.Pod{pod}, Options: &options.Sidecar{Options: opts}, Rights: &locate.Rights{},
	}}
}

func (s *clusterState) bound(pvName, class string, policy corev1.PersistentVolumeReclaimPolicy) *corev1.PersistentVolume {
	pv := fixture.PV(pvName).Handle(pvName).Class(class).ProvisionedBy(name).BoundTo(fixture.Claim(pvName).Obj()).Phase(corev1.VolumeBound).Obj()
	pv.Spec.PersistentVolumeReclaimPolicy = policy
	s.addPV(pv)
	return pv
}

// mixPolicies recreates the class "late" with Retain, and gives each class volumes with both policies.
func mixPolicies(s *clusterState) {
	const retain, erase = corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete
	s.Classes["late"].ReclaimPolicy = new(retain)
	s.bound("old-1", "late", erase)
	s.bound("old-2", "late", erase).Spec.ClaimRef.Namespace = "other"
	s.bound("new", "late", retain)
	s.bound("ordinary", "fast", erase)
	s.bound("rescued", "fast", retain)
	s.bound("static", "fast", retain).Annotations = nil
}

func TestOutput(t *testing.T) {
	t.Parallel()
	for title, change := range map[string]func(*clusterState){
		"healthy":  func(s *clusterState) { s.bound("a", "fast", corev1.PersistentVolumeReclaimDelete) },
		"original": func(s *clusterState) { s.Leases[0].Spec.HolderIdentity = &s.Sidecars[0].Pods[0].Name },
		"policies": mixPolicies,
		"stuck": func(s *clusterState) {
			s.fails("data-db-0", "rpc error: code = InvalidArgument desc = type gp9 is unknown")
			s.fails("data-db-1", "rpc error: code = InvalidArgument desc = type gp9 is unknown")
		},
		"down": func(s *clusterState) {
			status := &s.Sidecars[0].Pods[0].Status.ContainerStatuses[0]
			status.Ready, status.State.Terminated = false, &corev1.ContainerStateTerminated{ExitCode: 1}
			s.Leases[0].Spec.RenewTime.Time = now.Add(-time.Hour)
			s.claim(fixture.Claim("data").UID("data").Class("fast").For(name), time.Minute)
		},
	} {
		s := healthy()
		s.deploy()
		s.Classes["fast"].Annotations = map[string]string{wellknown.AnnDeleteDelay: "72h"}
		change(s)
		page := query.Page{Terminal: 80}
		judge(s, view{now: now}).WriteTable(&page, false)
		golden.Compare(t, "testdata/"+title+".golden", page.String())
		if lines := strings.Count(page.String(), "\n"); title == "healthy" && lines > 22 {
			t.Errorf("%d lines and two prompts do not fit a screen of 24", lines)
		}
	}
}

func TestVolumesWithAnotherPolicyAreCounted(t *testing.T) {
	t.Parallel()
	for namespace, want := range map[string][2]int{"": {1, 2}, "default": {1, 1}} {
		s := healthy()
		mixPolicies(s)
		s.claim(fixture.Claim("rescued").Class("fast").Bound("rescued"), time.Hour)
		s.claim(fixture.Claim("old-1").Class("late").Bound("old-1"), time.Hour)
		r := judge(s, view{namespace: namespace, now: now})
		if got := [2]int{r.Classes[0].OtherPolicy, r.Classes[1].OtherPolicy}; got != want || r.Verdict != verdictOK {
			t.Errorf("in namespace %q: %v and %s, want %v and nothing stuck", namespace, got, r.Verdict, want)
		}
	}
}
