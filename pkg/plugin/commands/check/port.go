package check

// This file checks that the port of the sidecar's HTTP server suits the other containers of the pod.

import (
	"cmp"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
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

// upstreamInArgs matches the flag with which a proxy such as kube-rbac-proxy forwards to a port of
// its own pod. Its only group captures the port.
var upstreamInArgs = regexp.MustCompile(`--upstream[= ]http://(?:127\.0\.0\.1|localhost|\[::1\]):(\d+)`)

// checkProxies warns of a proxy that seems to have lost the sidecar because its port was changed. No
// pod fails then, but the metrics stop.
func (r *Report) checkProxies(settings Settings, spec *corev1.PodSpec, sidecar *corev1.Container) {
	if settings.Port == "" || otherContainerWithPort(spec, sidecar, settings.Port, forwardsTo) != "" {
		return
	}

	for _, proxy := range workload.Running(spec) {
		for _, port := range portsInArgs(&proxy, upstreamInArgs) {
			if otherContainerWithPort(spec, sidecar, port, mayListenOn) == "" {
				r.Add(Warning, checkTypePod,
					"container %s forwards to port %s, where no container seems to listen. "+
						"If it is the proxy for the sidecar's metrics, restore the original --http-endpoint and probes",
					proxy.Name, port)
			}
		}
	}
}

// isLoopback reports whether a host can be reached only from its own network namespace.
func isLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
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
	return slices.Contains(portsInArgs(container, portInArgs), port)
}

// mayListenOn reports whether the container's ports or its command line suggest that it listens on
// the port.
func mayListenOn(container *corev1.Container, port string) bool {
	return declaresPort(container, port) || mentionsPortInArgs(container, port)
}

// forwardsTo reports whether the container is a proxy for the port.
func forwardsTo(container *corev1.Container, port string) bool {
	return slices.Contains(portsInArgs(container, upstreamInArgs), port)
}

// portsInArgs returns what the only group of a pattern captures in the container's command line.
func portsInArgs(container *corev1.Container, pattern *regexp.Regexp) []string {
	var ports []string
	commandLine := strings.Join(slices.Concat(container.Command, container.Args), " ")
	for _, match := range pattern.FindAllStringSubmatch(commandLine, -1) {
		ports = append(ports, match[1])
	}
	return ports
}
