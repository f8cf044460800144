package preflight

import (
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

func (r *Report) checkWorkload(s Settings, f Facts) {
	const kind = "Workload"
	w, sidecar := s.Workload, s.Sidecar
	if apierrors.IsNotFound(f.accountErr) {
		r.Add(Failed, kind, "service account %s does not exist, so no pod is created", sidecar.ServiceAccount)
	}
	for _, missing := range sidecar.Env.Missing {
		r.Add(Failed, kind, "%v, so container %s does not start", missing, sidecar.Container.Name)
	}
	if !hasToken(sidecar, f.account) {
		r.Add(Failed, kind, "automountServiceAccountToken is false, so the sidecar cannot reach the API server: "+
			"set it to true in the pod spec")
	}
	switch replicas := ptr.Deref(w.Replicas, 1); {
	case replicas == 0:
		r.Add(Warning, kind, "%s has no replicas: nothing is provisioned until it is scaled up", w)
	case (replicas > 1 || w.Kind == workload.DaemonSet) && !s.LeaderElection && !s.Node:
		r.Add(Warning, kind, "all pods of %s work on the same claims: add --leader-election", w)
	}
	if highest, known := w.OwnerLevels(); s.Capacity && known && s.OwnerLevel > highest {
		r.Add(Failed, kind, "the pods of %s have no owner at level %d, so the process exits: set --capacity-ownerref-level=%d",
			w, s.OwnerLevel, highest)
	}
	r.checkPodSpec(s, w.String(), &w.Pod.Spec, sidecar.Container)
	r.checkReadiness(sidecar.Container.Name, f)
}

// checkReadiness reports what a spec doesn't show, such as a missing image or a socket that cannot be opened. Pods of
// which no kubelet has reported prove nothing.
func (r *Report) checkReadiness(container string, f Facts) {
	const kind = "Pod"
	if f.podsErr != nil {
		r.unknown(kind, f.podsErr)
		return
	}
	var advice string
	for _, pod := range f.pods {
		for _, status := range slices.Concat(pod.Status.ContainerStatuses, pod.Status.InitContainerStatuses) {
			switch {
			case status.Name != container:
			case status.Ready:
				return
			case status.State.Waiting != nil:
				advice = status.State.Waiting.Reason + "; see the events of pod " + pod.Name
			default:
				advice = "read its log in pod " + pod.Name + ", or run check there"
			}
		}
	}
	if advice != "" {
		r.add(undecided, kind, "container %s is not ready in any pod: %s", container, advice)
	}
}

func hasToken(sidecar *workload.Sidecar, account *corev1.ServiceAccount) bool {
	byDefault := account == nil || ptr.Deref(account.AutomountServiceAccountToken, true)
	return ptr.Deref(sidecar.Pod.Spec.AutomountServiceAccountToken, byDefault) ||
		slices.ContainsFunc(sidecar.Container.VolumeMounts, func(mount corev1.VolumeMount) bool {
			return strings.Contains(mount.MountPath, "/run/secrets")
		})
}

func (r *Report) checkPod(s Settings, f Facts) {
	const kind = "Pod"
	if f.PodErr != nil {
		r.unknown(kind, f.PodErr)
		return
	}
	container, err := workload.Container(&f.Pod.Spec, "")
	if err != nil {
		r.Add(Unknown, kind, "pod %s: %v: its probes are not checked", s.Pod, err)
		return
	}
	r.checkPodSpec(s, "pod "+s.Pod, &f.Pod.Spec, container)
}

// graceMargin is the time that a pod needs to stop in addition to --shutdown-drain-timeout.
const graceMargin = 10 * time.Second

func (r *Report) checkPodSpec(s Settings, owner string, spec *corev1.PodSpec, c *corev1.Container) {
	const kind = "Pod"
	before := len(r.Checks)
	needed := int64((s.DrainTimeout + graceMargin) / time.Second)
	if grace := ptr.Deref(spec.TerminationGracePeriodSeconds, needed); grace < needed {
		r.Add(Warning, kind, "terminationGracePeriodSeconds is %d: set it to %d at least, "+
			"which is --shutdown-drain-timeout and ten seconds", grace, needed)
	}
	for _, p := range []struct {
		name   string
		probe  *corev1.Probe
		impact impact
	}{
		{"startupProbe", c.StartupProbe, fatal},
		{"livenessProbe", c.LivenessProbe, fatal},
		{"readinessProbe", c.ReadinessProbe, partial}, // the pod works, but a rollout hangs
	} {
		if p.probe == nil || p.probe.HTTPGet == nil {
			continue
		}
		if port := portOf(c, p.probe.HTTPGet.Port); port != s.Port && !otherListens(spec, c, port) {
			r.add(p.impact, kind, "the %s of container %s uses port %s, where csi-provisioner does not listen: "+
				"add --http-endpoint=:%s", p.name, c.Name, port, port)
		}
	}
	if c.ReadinessProbe == nil {
		r.Add(Warning, kind, "container %s has no readinessProbe: add one with /readyz of --http-endpoint, "+
			"which fails while the driver or a cache is not ready", c.Name)
	}
	if len(r.Checks) == before {
		r.Add(OK, kind, "grace period and probes of %s fit", owner)
	}
}

// otherListens reports whether another container than c declares the port.
func otherListens(spec *corev1.PodSpec, c *corev1.Container, port string) bool {
	return slices.ContainsFunc(spec.Containers, func(other corev1.Container) bool {
		return other.Name != c.Name && slices.ContainsFunc(other.Ports, func(p corev1.ContainerPort) bool {
			return strconv.Itoa(int(p.ContainerPort)) == port
		})
	})
}

// portOf returns the number of a port, which may be given by its name in the container.
func portOf(c *corev1.Container, port intstr.IntOrString) string {
	for _, p := range c.Ports {
		if port.Type == intstr.String && p.Name == port.StrVal {
			named := intstr.FromInt32(p.ContainerPort)
			return named.String()
		}
	}
	return port.String()
}
