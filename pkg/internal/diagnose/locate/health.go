package locate

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/workload"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// State is whether a driver has a sidecar that works. The values are API.
type State string

// The states.
const (
	Active  State = "active"
	Unknown State = "unknown"
	Down    State = "down"
)

// The reasons for Down. The values are API.
const (
	ReasonDriverDown   = "DriverDown"
	ReasonSidecarDown  = "SidecarDown"
	ReasonPodDown      = "PodDown"
	ReasonNoRights     = "MissingRights"
	ReasonNoLeader     = "NoLeader"
	ReasonNoReplicas   = "NoReplicas"
	ReasonNotInstalled = "NotInstalled"
)

// Health is the state of a driver's sidecar, and why it is not Active.
type Health struct {
	State         State
	Reason, Cause string
	// Kubectl has the arguments of the kubectl command that tells more, Check those of our command check; "" for none.
	Kubectl, Check string
}

func down(reason, format string, args ...any) Health {
	return Health{State: Down, Reason: reason, Cause: fmt.Sprintf(format, args...)}
}

// Health returns the state of the driver's sidecar. In node deployment, node selects the pod; "" means the best one.
// records are the driver's operations.
func (inv *Inventory) Health(driver, node string, records []operations.Record, now time.Time) Health {
	lease, sidecars := inv.LeaderLease(driver), inv.SidecarsOf(driver)
	var unseen error
	if lease == nil {
		unseen = errNoLease(driver)
		if inv.LeasesErr != nil {
			unseen = fmt.Errorf("look for the leader lease of driver %s: %w", driver, inv.LeasesErr)
		}
	}
	leader, leaseErr := activeSidecar(lease, unseen, records, now)
	if leaseErr == nil {
		for _, d := range sidecars {
			if pod := d.Holder(leader.PodName); pod != nil {
				return d.LeaderHealth(pod)
			}
		}
		return Health{State: Active}
	}
	if len(sidecars) == 0 {
		return inv.absent(driver, leaseErr)
	}
	var all []Health
	for _, d := range sidecars {
		all = append(all, inv.HealthOf(d, node, leaseErr))
	}
	return best(all)
}

// best returns the first of the best of at least one state. A workload that is scaled down tells the least.
func best(all []Health) Health {
	rank := func(h Health) int {
		if h.Reason == ReasonNoReplicas {
			return -1
		}
		return slices.Index([]State{Down, Unknown, Active}, h.State)
	}
	return slices.MaxFunc(all, func(a, b Health) int { return rank(a) - rank(b) })
}

// ofLease returns what the leader lease alone tells. err says why it shows no leader.
func ofLease(err error) Health {
	if errors.Is(err, ErrInactive) {
		return down(ReasonNoLeader, "%v", err)
	}
	return Health{State: Unknown, Cause: err.Error()}
}

// absent returns the state of a driver without a leader and a known workload.
func (inv *Inventory) absent(driver string, leaseErr error) Health {
	h := ofLease(leaseErr)
	if !errors.Is(leaseErr, errNoLeases) || inv.Err() != nil || !mayBeCSI(driver) {
		return h
	}
	installed := inv.Registered.Clone()
	for _, d := range inv.Sidecars {
		installed.Insert(d.Driver)
	}
	names := strings.Join(sets.List(installed.Delete("")), ", ")
	switch strangers := inv.SidecarsOf(""); {
	case installed.Has(driver) && len(strangers) == 0, len(installed) == 0:
		return h
	case len(strangers) == 0:
		return down(ReasonNotInstalled, "no driver %s is installed: check the provisioner of the StorageClass; installed are %s", driver, names)
	case installed.Has(driver):
		h.Cause += fmt.Sprintf("; it may be that of %s", strangers[0])
		if theirs := inv.HealthOf(strangers[0], "", leaseErr); theirs.State == Down {
			h.Cause, h.Kubectl, h.Check = h.Cause+", where "+theirs.Cause, theirs.Kubectl, theirs.Check
		}
	default:
		h.Cause += fmt.Sprintf("; check the provisioner of the StorageClass too: installed are %s", names)
	}
	return h
}

// HealthOf returns the state of a workload by its pods, while there is no leader because of leaseErr.
func (inv *Inventory) HealthOf(d *Deployed, node string, leaseErr error) Health {
	var all []Health
	for _, pod := range d.Pods {
		if node == "" || !d.PerNode() || pod.Spec.NodeName == node {
			all = append(all, d.podHealth(pod, leaseErr, inv.LeasesErr != nil))
		}
	}
	var h Health
	switch {
	case d.Replicas != nil && *d.Replicas == 0 && !slices.ContainsFunc(all, func(h Health) bool { return h.State == Active }):
		h = down(ReasonNoReplicas, "%s has zero replicas: scale it up", d)
		h.Kubectl = fmt.Sprintf("scale -n %s %s --replicas=1", d.Pod.Namespace, d.Arg())
		return h
	case len(all) > 0:
		return best(all)
	case inv.PodsErr != nil:
		return ofLease(leaseErr)
	case len(d.Pods) > 0:
		h = down(ReasonPodDown, "%s has no pod on node %s", d, node)
	default:
		h = down(ReasonPodDown, "%s has no pod: see its events", d)
	}
	h.Kubectl = fmt.Sprintf("describe -n %s %s", d.Pod.Namespace, d.Arg())
	return h
}

// LeaderHealth returns the state of the pod that holds a Lease. That proves more than a probe does.
func (d *Deployed) LeaderHealth(pod *corev1.Pod) Health {
	fault := d.Fault(pod)
	switch h, faulty := d.faultHealth(pod, fault); {
	case d.lacksRights(), fault.Kind == workload.DriverDown, fault.Kind == workload.SidecarDown:
		return h
	case faulty && fault.Kind != workload.PodDown:
		h.State, h.Reason = Unknown, ""
		return h
	}
	return Health{State: Active}
}

// podHealth returns the state of a pod that holds no Lease, or none that can be seen if blind.
func (d *Deployed) podHealth(pod *corev1.Pod, leaseErr error, blind bool) Health {
	fault := d.Fault(pod)
	if h, faulty := d.faultHealth(pod, fault); faulty {
		return h
	}
	switch {
	case d.Options == nil:
	case !d.Options.Election.Enabled && fault.Kind == workload.NoFault && (d.Rights != nil || d.Container.ReadinessProbe != nil):
		return Health{State: Active}
	case !d.Options.Election.Enabled: // a lease is left from earlier times
		return Health{State: Unknown, Cause: fmt.Sprintf("pod %s has no leader election, and nothing shows that its sidecar works: "+
			"run explain in its container", pod.Name)}
	case d.Rights != nil && len(d.Rights.DeniedLeases) > 0:
		return d.denied(d.Rights.DeniedLeases)
	case fault.Kind == workload.NoFault && !blind && !errors.Is(leaseErr, errJustExpired) && !d.Options.OwnKubeconfig:
		guess := "it probably lacks rights, or cannot open the driver's socket"
		if d.Rights != nil {
			guess = "it probably waits for the driver's socket or for a cache"
		}
		h := down(ReasonNoLeader, "pod %s runs, but nobody holds the leader lease: %s; read its log", pod.Name, guess)
		h.Kubectl = logs(pod, workload.Fault{Container: d.Container.Name})
		return h
	}
	return ofLease(leaseErr)
}

func (d *Deployed) lacksRights() bool { return d.Rights != nil && len(d.Rights.Denied) > 0 }

// faultHealth returns the state of a pod with a fault or without the basic rights, false for neither.
func (d *Deployed) faultHealth(pod *corev1.Pod, fault workload.Fault) (h Health, faulty bool) {
	switch kind := fault.Kind; {
	case kind == workload.DriverDown:
		h = down(ReasonDriverDown, "the driver is down: %s", fault.Cause)
	case d.lacksRights():
		return d.denied(slices.Concat(d.Rights.Denied, d.Rights.DeniedLeases)), true
	case kind == workload.DriverUnready:
		h = down(ReasonDriverDown, "the driver may be down: %s", fault.Cause)
	case kind == workload.PodDown:
		h = down(ReasonPodDown, "no sidecar is active: %s", fault.Cause)
	case kind == workload.SidecarDown:
		h = down(ReasonSidecarDown, "the sidecar is down: %s", fault.Cause)
	case kind == workload.SidecarUnready && d.Rights == nil:
		h = down(ReasonNoRights, "the sidecar probably lacks rights, or cannot open the socket: the driver runs, and %s", fault.Cause)
	case kind == workload.SidecarUnready:
		h = down(ReasonSidecarDown, "the sidecar probably waits for the socket, or lacks the rights of a feature: %s", fault.Cause)
	default:
		return Health{}, false
	}
	h.Kubectl = logs(pod, fault)
	return h, true
}

func (d *Deployed) denied(rights []string) Health {
	h := down(ReasonNoRights, "the sidecar lacks rights: service account %s may not %s", d.Rights.Account, strings.Join(rights, ", "))
	h.Check = fmt.Sprintf("check -n %s %s", d.Pod.Namespace, d.Arg())
	return h
}

// logs returns the arguments of the kubectl command that tells more about a fault.
func logs(pod *corev1.Pod, fault workload.Fault) string {
	if fault.Container == "" {
		return fmt.Sprintf("describe -n %s pod/%s", pod.Namespace, pod.Name)
	}
	args := fmt.Sprintf("logs -n %s %s -c %s", pod.Namespace, pod.Name, fault.Container)
	if fault.Crashed {
		args += " --previous"
	}
	return args
}
