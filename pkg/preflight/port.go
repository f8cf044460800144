package preflight

// This file checks that no other container of the pod takes the port of the sidecar's HTTP server.

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// checkPortConflict checks that the sidecar can listen on its port. If two containers try to listen
// on the same port, one of them exits again and again.
func (r *Report) checkPortConflict(settings Settings, spec *corev1.PodSpec, sidecar *corev1.Container) {
	const remedy = "use a different port for --http-endpoint"

	port := settings.Port
	if port == "" || port == "0" {
		return // The sidecar has no server, or takes any free port.
	}

	declaredBy := otherContainerWithPort(spec, sidecar, port, declaresPort)
	mentionedBy := otherContainerWithPort(spec, sidecar, port, mentionsPortInArgs)
	isReadyWithPort := !settings.argsOverridden && settings.hasReadyPod()

	switch {
	case declaredBy != "" && settings.inSidecarContainer:
		// The sidecar in this container is running despite the declaration.
		r.Add(Warning, checkTypePod, "container %s declares the sidecar's port %s: %s", declaredBy, port, remedy)
	case declaredBy != "" && isReadyWithPort:
		r.addWithImpact(impactUndecided, checkTypePod,
			"container %s declares port %s too. If it listens there, one of the two fails: %s", declaredBy, port, remedy)
	case declaredBy != "":
		r.addWithImpact(impactFatal, checkTypePod,
			"container %s declares port %s too, so one of the two cannot listen: %s", declaredBy, port, remedy)
	case isReadyWithPort || settings.inSidecarContainer:
		// The sidecar already runs with this port, which outweighs the mere suspicions below.
	case mentionedBy != "":
		r.addWithImpact(impactUndecided, checkTypePod,
			"according to its arguments, container %s listens on port %s too: %s", mentionedBy, port, remedy)
	case spec.HostNetwork && settings.argsOverridden:
		r.addWithImpact(impactUndecided, checkTypePod,
			"with hostNetwork, port %s must be free on the node, which cannot be checked from here", port)
	}
}

// hasReadyPod reports whether a workload is checked, and has a pod without a fault.
func (s Settings) hasReadyPod() bool {
	if s.deployed == nil {
		return false
	}
	return slices.ContainsFunc(s.deployed.Pods, func(pod *corev1.Pod) bool {
		return s.deployed.Fault(pod).Kind == workload.NoFault
	})
}

// otherContainerWithPort returns the name of the first container, other than the sidecar, for which
// usesPort is true. It returns "" if there is none.
func otherContainerWithPort(
	spec *corev1.PodSpec, sidecar *corev1.Container, port string, usesPort func(*corev1.Container, string) bool,
) string {
	for _, other := range workload.Running(spec) {
		if other.Name != sidecar.Name && usesPort(&other, port) {
			return other.Name
		}
	}
	return ""
}

// declaresPort reports whether the container lists the TCP port among its ports.
func declaresPort(container *corev1.Container, port string) bool {
	for _, declared := range container.Ports {
		isTCP := cmp.Or(declared.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP
		if isTCP && strconv.Itoa(int(declared.ContainerPort)) == port {
			return true
		}
	}
	return false
}

// portInArgs matches an argument with a local address, as in --http-endpoint=:8080, or a flag that
// ends in "port", as in --metricsport 8080. Its only group captures the port.
var portInArgs = regexp.MustCompile(
	`(?i)(?:[= ](?:0\.0\.0\.0|127\.0\.0\.1|localhost|\[::\]|\$\(\w+\))?:|port[= ])(\d+)`)

// mentionsPortInArgs reports whether the container's command line suggests that the container
// listens on the port.
func mentionsPortInArgs(container *corev1.Container, port string) bool {
	commandLine := strings.Join(slices.Concat(container.Command, container.Args), " ")
	for _, match := range portInArgs.FindAllStringSubmatch(commandLine, -1) {
		if match[1] == port {
			return true
		}
	}
	return false
}
