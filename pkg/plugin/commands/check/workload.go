package check

// This file checks the spec of the workload that runs the sidecar: whether its pods can start, and
// can reach the API server and the driver.

import (
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// checkTypeWorkload is the Type of the checks about the workload as a whole.
const checkTypeWorkload = "Workload"

// checkWorkload adds all checks of the workload, first of its spec and then of its running pods.
func (r *Report) checkWorkload(settings Settings, facts ClusterFacts) {
	target := settings.Workload
	container := settings.Sidecar.Container

	r.checkStartup(settings.Sidecar, facts)
	r.checkReplicas(settings)
	r.checkCapacityOwner(settings)
	if lacksSocketVolume(container, settings.socket) {
		r.Add(Failed, checkTypeWorkload,
			"no volume of container %s contains the socket %s, so it cannot reach the driver: "+
				"correct --csi-address or the volumeMounts",
			container.Name, settings.socket)
	}
	r.checkPodSpec(settings, facts, target.String(), &target.Pod.Spec, container)

	r.checkHealth(settings, facts)
	r.checkRollout(settings, facts)
}

// checkStartup checks what the sidecar needs to start: its service account and token, the sources
// of its environment variables, and any wrapper program.
func (r *Report) checkStartup(sidecar *workload.Sidecar, facts ClusterFacts) {
	container := sidecar.Container

	if apierrors.IsNotFound(facts.accountErr) {
		r.Add(Failed, checkTypeWorkload,
			"service account %s does not exist, so no pod is created", sidecar.ServiceAccount)
	}
	for _, missing := range sidecar.Env.Missing {
		r.Add(Failed, checkTypeWorkload, "%v, so container %s does not start", missing, container.Name)
	}
	if !hasServiceAccountToken(sidecar, facts.account) {
		r.Add(Failed, checkTypeWorkload,
			"automountServiceAccountToken is false, so the sidecar cannot reach the API server: "+
				"set it to true in the pod spec")
	}

	wrapper := workload.Wrapper(container)
	if wrapper != "" && len(workload.MountsOf(container, wrapper)) == 0 {
		r.Add(Warning, checkTypeWorkload,
			"container %s starts the sidecar through %s, which is in none of its volumes. The image of "+
				"csi-provisioner has no other program: mount that one, or build an image with both",
			container.Name, wrapper)
	}
}

// hasServiceAccountToken reports whether the sidecar's container gets a token, automatically or
// through an explicit mount. account may be nil if it is unknown.
func hasServiceAccountToken(sidecar *workload.Sidecar, account *corev1.ServiceAccount) bool {
	// The pod's setting takes precedence over the service account's.
	accountAutomounts := account == nil || ptr.Deref(account.AutomountServiceAccountToken, true)
	automounts := ptr.Deref(sidecar.Pod.Spec.AutomountServiceAccountToken, accountAutomounts)
	return automounts || slices.ContainsFunc(sidecar.Container.VolumeMounts, workload.IsToken)
}

// checkReplicas warns if several pods would work on the same PVCs.
func (r *Report) checkReplicas(settings Settings) {
	target := settings.Workload
	hasSeveralPods := ptr.Deref(target.Replicas, 1) > 1 || target.Kind == workload.DaemonSet
	podsCoordinate := settings.LeaderElection || settings.Node
	if !hasSeveralPods || podsCoordinate {
		return
	}

	if wrapper := workload.Wrapper(settings.Sidecar.Container); wrapper != "" {
		// The wrapper may run its own leader election.
		r.Add(Warning, checkTypeWorkload,
			"%s has no --leader-election: add it, unless %s starts the sidecar in only one pod at a time",
			target, wrapper)
		return
	}
	r.Add(Warning, checkTypeWorkload, "all pods of %s work on the same PVCs: add --leader-election", target)
}

// checkCapacityOwner checks that the pods have the owner that --capacity-ownerref-level asks for.
func (r *Report) checkCapacityOwner(settings Settings) {
	highestLevel, known := settings.Workload.OwnerLevels()
	if settings.Capacity && known && settings.OwnerLevel > highestLevel {
		r.Add(Failed, checkTypeWorkload,
			"the pods of %s have no owner at level %d, so the process exits: set --capacity-ownerref-level=%d",
			settings.Workload, settings.OwnerLevel, highestLevel)
	}
}

// lacksSocketVolume reports whether the socket has an absolute path that is in none of the
// container's volumes. It returns false for any other address, including an empty one.
func lacksSocketVolume(container *corev1.Container, socket string) bool {
	isAbsolutePath := path.IsAbs(strings.TrimPrefix(socket, "unix:"))
	return isAbsolutePath && len(workload.SocketMounts(container, socket)) == 0
}
