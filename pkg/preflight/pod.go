package preflight

// This file checks that the spec of a pod, or the pod template of a workload, suits the sidecar's
// arguments.

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// checkTypePod is the Type of the checks about the sidecar's pod.
const checkTypePod = "Pod"

// graceMargin is the time that a pod needs to stop, in addition to --shutdown-drain-timeout.
const graceMargin = 10 * time.Second

// checkPod checks the sidecar's own pod. It is used if the user has named no workload.
func (r *Report) checkPod(settings Settings, facts Facts) {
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
	settings Settings, facts Facts, owner string, spec *corev1.PodSpec, sidecar *corev1.Container,
) {
	checksBefore := len(r.Checks)

	r.checkGracePeriod(settings, spec)
	r.checkProbePorts(settings, spec, sidecar)
	r.checkPortConflict(settings, spec, sidecar)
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

// checkProbePorts reports each HTTP probe of the sidecar that uses a port on which nothing listens.
func (r *Report) checkProbePorts(settings Settings, spec *corev1.PodSpec, sidecar *corev1.Container) {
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
		if entry.probe == nil || entry.probe.HTTPGet == nil {
			continue
		}

		// Containers share the pod's network, so another container may answer the probe.
		port := workload.PortOf(sidecar, entry.probe.HTTPGet.Port)
		isAnswered := port == settings.Port || otherContainerWithPort(spec, sidecar, port, declaresPort) != ""
		if !isAnswered {
			r.addWithImpact(entry.ifFailing, checkTypePod,
				"the %s of container %s uses port %s, where csi-provisioner does not listen: add --http-endpoint=:%s",
				entry.name, sidecar.Name, port, port)
		}
	}
}

// suggestReadinessProbe warns if the sidecar has no readiness probe although it could pass one.
func (r *Report) suggestReadinessProbe(settings Settings, facts Facts, sidecar *corev1.Container) {
	if sidecar.ReadinessProbe != nil || !settings.servesReadyz(facts) {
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
func (s Settings) servesReadyz(facts Facts) bool {
	if s.deployed == nil {
		return true // Without a workload, the settings are those of this program.
	}

	leadership := s.leadership(facts)
	workloadLeads := len(s.deployed.Leaders(leadership)) > 0
	return workloadLeads && !leadership.RunsOriginal()
}
