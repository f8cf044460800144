package check

import (
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// A wrapper may start the sidecar only in the pod that leads, and so replace leader election.
func TestAdviceForAWrapper(t *testing.T) {
	t.Parallel()
	for mount, isMissing := range map[string]bool{"/shared": false, "/shared/gate": false, "/share": true} {
		s, f := healthyWorkload()
		s.LeaderElection, s.Workload.Replicas, f.Lease.Spec.HolderIdentity = false, new(int32(2)), new("p_0123456789abcdef")
		c := s.Sidecar.Container
		c.Command, c.Args, c.ReadinessProbe = []string{"/shared/gate"}, []string{"/csi-provisioner"}, nil
		c.VolumeMounts = []corev1.VolumeMount{{MountPath: mount}}
		var r Report
		r.checkWorkload(s, f)
		for text, want := range map[string]bool{
			"in none of its volumes": isMissing, "unless /shared/gate starts": true, "work on the same PVCs": false, "/readyz": false,
		} {
			if got := slices.ContainsFunc(r.Checks, func(c Check) bool { return strings.Contains(c.Message, text) }); got != want {
				t.Errorf("a volume at %s: %q is said: %t, want %t", mount, text, got, want)
			}
		}
	}
}

// The roles for the second sidecar of a pod must not replace those for the first.
func TestEachSidecarOfAPodHasItsOwnRoles(t *testing.T) {
	t.Parallel()
	pod := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "a", Image: "csi-provisioner"}, {Name: "b", Image: "csi-provisioner"}}}}
	nameFor := func(i int) string {
		return roleName(workload.Of(pod), &workload.Sidecar{Container: &pod.Spec.Containers[i]})
	}
	if nameFor(0) == nameFor(1) {
		t.Errorf("both are named %s", nameFor(0))
	}
}
