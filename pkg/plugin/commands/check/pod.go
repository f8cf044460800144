package check

// This file checks that the spec of a pod, or the pod template of a workload, suits the sidecar's
// arguments.

import (
	"fmt"
	"net"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// checkTypePod is the Type of the checks about the sidecar's pod.
const checkTypePod = "Pod"

// graceMargin is the time that a pod needs to stop, in addition to --shutdown-drain-timeout.
const graceMargin = 10 * time.Second

// checkPod checks the sidecar's own pod. It is used if the user has named no workload.
func (r *Report) checkPod(settings Settings, facts ClusterFacts) {
	if facts.PodErr != nil {
		// A sidecar in this very container is evidently running, whatever its pod's spec says.
		mayHideFault := !settings.inSidecarContainer
		r.addReadError(checkTypePod, facts.PodErr, mayHideFault)
		return
	}

	container, err := workload.Container(&facts.Pod.Spec, "")
	if err != nil {
		r.Add(Unknown, checkTypePod, "pod %s: %v: its probes are not checked", settings.Pod, err)
		return
	}
	r.checkPodSpec(settings, facts, "pod "+settings.Pod, &facts.Pod.Spec, container)
}

// checkPodSpec checks the grace period of a pod, and the probes and port of its container sidecar.
// owner names the pod or its workload in messages.
func (r *Report) checkPodSpec(
	settings Settings, facts ClusterFacts, owner string, spec *corev1.PodSpec, sidecar *corev1.Container,
) {
	checksBefore := len(r.Checks)

	r.checkGracePeriod(settings, spec)
	r.checkProbes(settings, spec, sidecar)
	r.checkPortConflict(settings, spec, sidecar)
	r.checkProxies(settings, spec, sidecar)
	r.suggestReadinessProbe(settings, facts, sidecar)

	if len(r.Checks) == checksBefore {
		r.Add(OK, checkTypePod, "the grace period, port and probes of %s are correct", owner)
	}
}

// checkGracePeriod warns if the kubelet could kill the sidecar before it has finished its shutdown.
func (r *Report) checkGracePeriod(settings Settings, spec *corev1.PodSpec) {
	neededSeconds := int64((settings.DrainTimeout + graceMargin) / time.Second)
	graceSeconds := ptr.Deref(spec.TerminationGracePeriodSeconds, neededSeconds)
	if graceSeconds < neededSeconds {
		r.Add(Warning, checkTypePod,
			"terminationGracePeriodSeconds is %d: set it to at least %d, "+
				"which is --shutdown-drain-timeout plus ten seconds",
			graceSeconds, neededSeconds)
	}
}

// checkProbes reports each probe of the sidecar that cannot reach a server.
func (r *Report) checkProbes(settings Settings, spec *corev1.PodSpec, sidecar *corev1.Container) {
	probes := []struct {
		name      string
		probe     *corev1.Probe
		ifFailing impact
	}{
		{"startupProbe", sidecar.StartupProbe, impactFatal},
		{"livenessProbe", sidecar.LivenessProbe, impactFatal},
		{"readinessProbe", sidecar.ReadinessProbe, impactPartial}, // The pod works, but a rollout hangs.
	}

	for _, entry := range probes {
		if entry.probe == nil {
			continue
		}
		if fault := probeFault(settings, spec, sidecar, entry.probe); fault != "" {
			r.addWithImpact(entry.ifFailing, checkTypePod, "the %s of container %s %s", entry.name, sidecar.Name, fault)
		}
	}
}

// probeFault says why a probe of the sidecar cannot pass, and what to do. It returns "" if the probe
// may pass.
func probeFault(settings Settings, spec *corev1.PodSpec, sidecar *corev1.Container, probe *corev1.Probe) string {
	var host, port string
	switch {
	case probe.HTTPGet != nil:
		host, port = probe.HTTPGet.Host, workload.PortOf(sidecar, probe.HTTPGet.Port)
	case probe.TCPSocket != nil:
		host, port = probe.TCPSocket.Host, workload.PortOf(sidecar, probe.TCPSocket.Port)
	default:
		return ""
	}

	// The kubelet connects from the node, by default to the pod's IP address. So a loopback address
	// is the pod's only with hostNetwork.
	reachesLoopback := spec.HostNetwork && isLoopback(host)

	switch {
	case otherContainerWithPort(spec, sidecar, port, mayListenOn) != "":
		return "" // Containers share the pod's network, so another one, such as a proxy, may answer.
	case port == settings.Port && isLoopback(settings.host) && !reachesLoopback:
		return fmt.Sprintf("cannot pass, because the kubelet cannot reach --http-endpoint=%s: remove the probe",
			net.JoinHostPort(settings.host, port))
	case port == settings.Port || probe.HTTPGet == nil:
		return ""
	case isLoopback(settings.host):
		// Another --http-endpoint would cut off a proxy, or expose what is meant to stay in the pod.
		return fmt.Sprintf("uses port %s, where csi-provisioner does not listen: remove the probe", port)
	default:
		return fmt.Sprintf("uses port %s, where csi-provisioner does not listen: add --http-endpoint=:%[1]s", port)
	}
}

// suggestReadinessProbe warns if the sidecar has no readiness probe although it could pass one.
func (r *Report) suggestReadinessProbe(settings Settings, facts ClusterFacts, sidecar *corev1.Container) {
	if sidecar.ReadinessProbe != nil || isLoopback(settings.host) || !settings.servesReadyz(facts) {
		return
	}
	if workload.Wrapper(sidecar) != "" {
		// A wrapper may hold the sidecar back in all pods but one. The probe would then keep a
		// rollout from ever finishing.
		return
	}

	r.Add(Warning, checkTypePod,
		"container %s has no readinessProbe: add one with /readyz of --http-endpoint, "+
			"which fails while the driver or a cache is not ready",
		sidecar.Name)
}

// servesReadyz reports whether the sidecar is known to be csi-provisioner. external-provisioner has
// no route /readyz.
func (s Settings) servesReadyz(facts ClusterFacts) bool {
	if s.deployed == nil {
		return true // Without a workload, the settings are those of this program.
	}

	leadership := s.leadership(facts)
	workloadLeads := len(s.deployed.Leaders(leadership)) > 0
	return workloadLeads && !leadership.RunsOriginal()
}
