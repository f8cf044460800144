package locate

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// This file determines whether the sidecar of one workload works, from its pods, its permissions and
// the driver's Leases.

// timeToLead is longer than a sidecar with a working driver needs to acquire a free leader Lease.
const timeToLead = time.Minute

// Health returns the state of a workload: that of its leader, or else that of its healthiest pod. In
// node deployment, node selects the pod, and "" stands for any.
func (d *Deployed) Health(leadership Leadership, node string, now time.Time) Health {
	if d.Options != nil && d.Options.Work.MissingWorkers() != "" {
		return down(ReasonSidecarDown, "%s has --worker-threads=0, so PVCs or released volumes wait forever: "+
			"remove the flag, which also lets it erase the released volumes that are due", d)
	}

	var ofLeaders []Health
	for _, pod := range d.Leaders(leadership) {
		ofLeaders = append(ofLeaders, d.leaderHealth(pod, now))
	}
	if len(ofLeaders) > 0 {
		return healthiest(ofLeaders)
	}

	var ofPods []Health
	for _, pod := range d.Pods {
		servesNode := node == "" || !d.PerNode() || pod.Spec.NodeName == node
		if servesNode {
			ofPods = append(ofPods, d.nonLeaderHealth(pod, leadership, now))
		}
	}

	isScaledToZero := d.Replicas != nil && *d.Replicas == 0
	hasActivePod := slices.ContainsFunc(ofPods, func(h Health) bool { return h.State == Active })
	switch {
	case isScaledToZero && !hasActivePod:
		return d.noReplicasHealth()
	case len(ofPods) > 0:
		return healthiest(ofPods)
	case d.PodsErr != nil:
		// The workload may have pods that could not be listed.
		return leadership.Health()
	}
	return d.noPodHealth(node)
}

// noReplicasHealth returns the state of a workload that is scaled to zero.
func (d *Deployed) noReplicasHealth() Health {
	health := down(ReasonNoReplicas, "%s has zero replicas: scale it up, "+
		"which also lets it erase the released volumes that are due", d.Workload)
	health.Kubectl = hint.Spell("kubectl scale -n %s %s/%s --replicas=1", d.Pod.Namespace, d.Kind.Arg(), d.Name)
	return health
}

// noPodHealth returns the state of a workload that has no pod at all, or none on the node.
func (d *Deployed) noPodHealth(node string) Health {
	var health Health
	if len(d.Pods) > 0 {
		health = down(ReasonPodDown, "%s has no pod on node %s", d.Workload, node)
	} else {
		failure := hint.Plain(workload.FailureOf(d.Workload))
		health = down(ReasonPodDown, "%s has no pod: %s", d.Workload, cmp.Or(failure, "see its events"))
	}
	health.Kubectl = hint.Spell("kubectl describe -n %s %s/%s", d.Pod.Namespace, d.Kind.Arg(), d.Name)
	return health
}

// leaderHealth returns the state of the pod that holds a Lease. Holding a Lease proves more than a
// readiness probe does, so only a stopped container or a missing permission makes the pod Down.
func (d *Deployed) leaderHealth(pod *corev1.Pod, now time.Time) Health {
	fault := d.Fault(pod)
	health, faulty := d.faultHealth(pod, fault, now)

	hasStoppedContainer := fault.Kind == workload.DriverDown || fault.Kind == workload.SidecarDown
	switch {
	case hasStoppedContainer || d.lacksBasicPermissions():
		return health
	case faulty && fault.Kind != workload.PodDown:
		// A readiness probe fails, which contradicts the Lease.
		health.State = Unknown
		health.Reason = ""
		return health
	}
	return Health{State: Active}
}

// nonLeaderHealth returns the state of a pod that holds no Lease, or none that can be seen.
func (d *Deployed) nonLeaderHealth(pod *corev1.Pod, leadership Leadership, now time.Time) Health {
	fault := d.Fault(pod)
	if health, faulty := d.faultHealth(pod, fault, now); faulty {
		return health
	}

	switch {
	case d.Options == nil:
		// It is unknown whether the pod should hold a Lease.
		return leadership.Health()
	case !d.Options.Election.Enabled:
		// The leader Lease is ignored, because it can only be left from an earlier configuration.
		return d.healthWithoutElection(pod, fault)
	case d.Rights != nil && len(d.Rights.DeniedLeases) > 0:
		return d.missingPermissionsHealth(d.Rights.DeniedLeases)
	}

	// A sidecar with a kubeconfig of its own may lead in another cluster.
	nobodyLeads := errors.Is(leadership.Err, ErrInactive) || errors.Is(leadership.Err, errNoLeases)
	shouldLead := nobodyLeads && fault.Kind == workload.NoFault && !d.Options.OwnKubeconfig
	if !shouldLead {
		return leadership.Health()
	}
	return d.notLeadingHealth(pod, leadership, now)
}

// healthWithoutElection returns the state of a pod that uses no leader election and is not known to
// be faulty. No Lease shows that such a pod works, so there must be some other sign.
func (d *Deployed) healthWithoutElection(pod *corev1.Pod, fault workload.Fault) Health {
	isReady := fault.Kind == workload.NoFault
	hasProof := d.Rights != nil || d.Container.ReadinessProbe != nil || d.confirmedByLog != ""
	if isReady && hasProof {
		return Health{State: Active}
	}

	health := unproven("pod %s has no leader election, and nothing shows that its sidecar works: "+
		"run check in its container", pod.Name)
	health.Unproven = isReady
	return health
}

// notLeadingHealth returns the state of a ready pod that does not lead, although nobody else does.
func (d *Deployed) notLeadingHealth(pod *corev1.Pod, leadership Leadership, now time.Time) Health {
	kill := workload.RecentKill(pod, d.Container.Name, now)

	// A new pod needs some time to acquire the Lease. That is no excuse for a pod that has held the
	// Lease and has let it expire.
	hasJustStarted := leadership.asOf.Sub(workload.Started(pod, d.Container.Name)) < timeToLead
	hasLetLeaseExpire := leadership.lease != nil && workload.Holds(pod, holderOf(leadership.lease))
	if hasJustStarted && !hasLetLeaseExpire {
		health := unproven("pod %s has just started, and does not hold the leader lease yet", pod.Name)
		if kill != "" {
			health.Cause += "; " + kill
		}
		return health
	}

	likelyCause := "it probably lacks RBAC permissions, or cannot open the driver's socket"
	if d.Rights != nil { // The review has found no missing permission.
		likelyCause = "it is probably waiting for the driver's socket or for a cache"
	}
	health := down(ReasonNoLeader, "pod %s is running, but nobody holds the leader lease: %s; read its log",
		pod.Name, cmp.Or(kill, likelyCause))
	health.Kubectl = commandForFault(pod, workload.Fault{Container: d.Container.Name})
	return health
}

// lacksBasicPermissions reports whether the review has found that the sidecar cannot provision.
func (d *Deployed) lacksBasicPermissions() bool {
	return d.Rights != nil && len(d.Rights.Denied) > 0
}

// faultHealth returns the state of a pod that has a fault or lacks the basic permissions. faulty is
// false if neither is known to be the case.
func (d *Deployed) faultHealth(pod *corev1.Pod, fault workload.Fault, now time.Time) (health Health, faulty bool) {
	kill := workload.RecentKill(pod, d.Container.Name, now)

	// The first case that applies is reported, so the order is that of their priority.
	switch {
	case fault.Kind == workload.DriverDown:
		health = down(ReasonDriverDown, "the driver is down: %s", fault.Cause)
	case d.lacksBasicPermissions():
		return d.missingPermissionsHealth(slices.Concat(d.Rights.Denied, d.Rights.DeniedLeases)), true
	case fault.Kind == workload.DriverUnready:
		health = down(ReasonDriverDown, "the driver may be down: %s", fault.Cause)
	case fault.Kind == workload.PodDown:
		health = down(ReasonPodDown, "no sidecar is active: %s", fault.Cause)
	case fault.Kind == workload.SidecarDown:
		health = down(ReasonSidecarDown, "the sidecar is down: %s", fault.Cause)
		health.Detail = fault.Cause
	case fault.Kind == workload.SidecarUnready && kill != "":
		health = down(ReasonSidecarDown, "the sidecar has restarted: %s; %s", fault.Cause, kill)
	case fault.Kind == workload.SidecarUnready && d.Rights == nil:
		health = down(ReasonNoRights, "the sidecar probably lacks RBAC permissions, or cannot open the socket: "+
			"the driver is running, and %s", fault.Cause)
	case fault.Kind == workload.SidecarUnready:
		health = down(ReasonSidecarDown, "the sidecar is probably waiting for the socket, "+
			"or lacks the RBAC permissions for a feature: %s", fault.Cause)
	default:
		return Health{}, false
	}

	health.Kubectl = commandForFault(pod, fault)
	return health, true
}

// missingPermissionsHealth returns the state of a sidecar whose service account lacks these
// permissions.
func (d *Deployed) missingPermissionsHealth(permissions []string) Health {
	health := down(ReasonNoRights, "the sidecar lacks RBAC permissions: service account %s is not allowed to %s",
		d.Rights.Account, strings.Join(permissions, ", "))
	health.Check = hint.Spell(hint.PluginName+" check -n %s %s/%s", d.Pod.Namespace, d.Kind.Arg(), d.Name)
	if d.SharesPod() {
		health.Check = health.Check.Add(" --container=%s", d.Container.Name)
	}
	return health
}

// commandForFault returns the kubectl command that tells more about a fault.
func commandForFault(pod *corev1.Pod, fault workload.Fault) hint.Line {
	if fault.Container == "" {
		return hint.Spell("kubectl describe -n %s pod/%s", pod.Namespace, pod.Name)
	}

	line := hint.Spell("kubectl logs -n %s %s -c %s", pod.Namespace, pod.Name, fault.Container)
	if fault.Crashed {
		return line.Add(" --previous")
	}
	return line
}
