package preflight

import (
	"cmp"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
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
	wrapper := workload.Wrapper(sidecar.Container)
	if wrapper != "" && len(workload.MountsOf(sidecar.Container, wrapper)) == 0 {
		r.Add(Warning, kind, "container %s starts the sidecar through %s, which is in none of its volumes. The image of "+
			"csi-provisioner has no other program: mount that one, or build an image with both", sidecar.Container.Name, wrapper)
	}
	switch several := ptr.Deref(w.Replicas, 1) > 1 || w.Kind == workload.DaemonSet; {
	case !several, s.LeaderElection, s.Node:
	case wrapper != "":
		r.Add(Warning, kind, "%s has no --leader-election: add it, unless %s starts the sidecar in only one pod at a time", w, wrapper)
	default:
		r.Add(Warning, kind, "all pods of %s work on the same PVCs: add --leader-election", w)
	}
	if highest, known := w.OwnerLevels(); s.Capacity && known && s.OwnerLevel > highest {
		r.Add(Failed, kind, "the pods of %s have no owner at level %d, so the process exits: set --capacity-ownerref-level=%d",
			w, s.OwnerLevel, highest)
	}
	if lacksSocket(sidecar.Container, s.socket) {
		r.Add(Failed, kind, "no volume of container %s contains the socket %s, so it cannot reach the driver: "+
			"correct --csi-address or the volumeMounts", sidecar.Container.Name, s.socket)
	}
	r.checkPodSpec(s, f, w.String(), &w.Pod.Spec, sidecar.Container)
	r.checkHealth(s, f)
	r.checkRollout(s, f)
}

// lacksSocket reports whether the socket has an absolute path that is in no volume of the container.
func lacksSocket(c *corev1.Container, socket string) bool {
	return path.IsAbs(strings.TrimPrefix(socket, "unix:")) && len(workload.SocketMounts(c, socket)) == 0
}

func hasToken(sidecar *workload.Sidecar, account *corev1.ServiceAccount) bool {
	byDefault := account == nil || ptr.Deref(account.AutomountServiceAccountToken, true)
	return ptr.Deref(sidecar.Pod.Spec.AutomountServiceAccountToken, byDefault) ||
		slices.ContainsFunc(sidecar.Container.VolumeMounts, workload.IsToken)
}

func (r *Report) checkPod(s Settings, f Facts) {
	const kind = "Pod"
	if f.PodErr != nil {
		r.unread(kind, f.PodErr, !s.beside) // a sidecar in the same container is seen to run
		return
	}
	container, err := workload.Container(&f.Pod.Spec, "")
	if err != nil {
		r.Add(Unknown, kind, "pod %s: %v: its probes are not checked", s.Pod, err)
		return
	}
	r.checkPodSpec(s, f, "pod "+s.Pod, &f.Pod.Spec, container)
}

// graceMargin is the time that a pod needs to stop in addition to --shutdown-drain-timeout.
const graceMargin = 10 * time.Second

func (r *Report) checkPodSpec(s Settings, f Facts, owner string, spec *corev1.PodSpec, c *corev1.Container) {
	const kind = "Pod"
	before := len(r.Checks)
	needed := int64((s.DrainTimeout + graceMargin) / time.Second)
	if grace := ptr.Deref(spec.TerminationGracePeriodSeconds, needed); grace < needed {
		r.Add(Warning, kind, "terminationGracePeriodSeconds is %d: set it to at least %d, "+
			"which is --shutdown-drain-timeout plus ten seconds", grace, needed)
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
		if port := workload.PortOf(c, p.probe.HTTPGet.Port); port != s.Port && otherContainer(spec, c, port, declares) == "" {
			r.add(p.impact, kind, "the %s of container %s uses port %s, where csi-provisioner does not listen: "+
				"add --http-endpoint=:%s", p.name, c.Name, port, port)
		}
	}
	r.checkPort(s, spec, c)
	// If a wrapper holds the sidecar back in all pods but one, the probe would keep a rollout from ever finishing.
	if c.ReadinessProbe == nil && s.servesReadyz(f) && workload.Wrapper(c) == "" {
		r.Add(Warning, kind, "container %s has no readinessProbe: add one with /readyz of --http-endpoint, "+
			"which fails while the driver or a cache is not ready", c.Name)
	}
	if len(r.Checks) == before {
		r.Add(OK, kind, "the grace period, port and probes of %s are correct", owner)
	}
}

// checkPort checks that the sidecar can listen on its port. Of two containers that try, one exits again and again.
func (r *Report) checkPort(s Settings, spec *corev1.PodSpec, c *corev1.Container) {
	const kind, remedy = "Pod", "use a different port for --http-endpoint"
	if s.Port == "" || s.Port == "0" {
		return
	}
	declared, named := otherContainer(spec, c, s.Port, declares), otherContainer(spec, c, s.Port, listensOn)
	runs := !s.changed && s.hasReadyPod()
	switch {
	case declared != "" && s.beside:
		r.Add(Warning, kind, "container %s declares the sidecar's port %s: %s", declared, s.Port, remedy)
	case declared != "" && runs:
		r.add(undecided, kind, "container %s declares port %s too. If it listens there, one of the two fails: %s",
			declared, s.Port, remedy)
	case declared != "":
		r.add(fatal, kind, "container %s declares port %s too, so one of the two cannot listen: %s", declared, s.Port, remedy)
	case runs || s.beside:
	case named != "":
		r.add(undecided, kind, "according to its arguments, container %s listens on port %s too: %s", named, s.Port, remedy)
	case spec.HostNetwork && s.changed:
		r.add(undecided, kind, "with hostNetwork, port %s must be free on the node, which cannot be checked from here", s.Port)
	}
}

// otherContainer returns the name of a container other than c that has the port, else "".
func otherContainer(
	spec *corev1.PodSpec, c *corev1.Container, port string, has func(*corev1.Container, string) bool,
) string {
	for _, other := range workload.Running(spec) {
		if other.Name != c.Name && has(&other, port) {
			return other.Name
		}
	}
	return ""
}

func declares(c *corev1.Container, port string) bool {
	return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool {
		return strconv.Itoa(int(p.ContainerPort)) == port && cmp.Or(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP
	})
}

// localPort matches an argument with a local address or a port, as in --http-endpoint=:8080 or --metricsport 8080.
var localPort = regexp.MustCompile(`(?i)(?:[= ](?:0\.0\.0\.0|127\.0\.0\.1|localhost|\[::\]|\$\(\w+\))?:|port[= ])(\d+)`)

func listensOn(c *corev1.Container, port string) bool {
	matches := localPort.FindAllStringSubmatch(strings.Join(slices.Concat(c.Command, c.Args), " "), -1)
	return slices.ContainsFunc(matches, func(match []string) bool { return match[1] == port })
}
