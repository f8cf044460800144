package locate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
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
	ReasonTwoLeaders   = "TwoLeaders"
	ReasonNoReplicas   = "NoReplicas"
	ReasonNotInstalled = "NotInstalled"
)

// Health is the state of a driver's sidecar, and why it is not Active.
type Health struct {
	State         State
	Reason, Cause string
	// Detail is the rest of a Cause that begins by repeating the State, for output that shows both. Otherwise it is empty.
	Detail string
	// Unproven means that the State is Unknown although all was seen, and nothing speaks against the sidecar.
	Unproven bool
	// Kubectl has the arguments of the kubectl command that tells more, Check those of our command check; "" for none.
	Kubectl, Check string
}

func down(reason, format string, args ...any) Health {
	return Health{State: Down, Reason: reason, Cause: fmt.Sprintf(format, args...)}
}

func unproven(format string, args ...any) Health {
	return Health{State: Unknown, Unproven: true, Cause: fmt.Sprintf(format, args...)}
}

// Health returns the state of the driver's sidecar. In node deployment, node selects the pod; "" means the best one.
func (inv *Inventory) Health(driver string, l Leadership, node string, now time.Time) Health {
	var all []Health
	for _, d := range inv.SidecarsOf(driver) {
		if l.Err != nil || len(d.Leaders(l)) > 0 { // While there is a leader, no other pod matters.
			all = append(all, d.asDriverHealth(d.Health(l, node, now), l))
		}
	}
	switch {
	case len(all) > 0:
		return best(all)
	case l.Err == nil:
		return l.Health()
	}
	return inv.absent(driver, l, now)
}

// asDriverHealth returns the workload's health as that of its driver. If the driver was guessed, the
// cause says so, because the workload may belong to a driver that no object names.
func (d *Deployed) asDriverHealth(h Health, l Leadership) Health {
	blamesWorkload := h.State != Active && h.Cause != l.Health().Cause
	if d.Guessed && blamesWorkload {
		h.Cause = fmt.Sprintf("the driver's sidecar might be in %s, because %s; if so, %s", d, d.Evidence, h.Cause)
		h.Detail = ""
	}
	return h
}

// Rivalry returns the fault of a driver that has live leader leases in several namespaces, false for none. Health leaves
// it out: each of these sidecars works, so the fault is not why an object waits.
func (inv *Inventory) Rivalry(driver string, now time.Time) (Health, bool) {
	live := heldAt(current(inv.leaderLeases(driver)), now)
	if len(live) < 2 {
		return Health{}, false
	}
	var leaders []string
	for _, lease := range live {
		l, name := LeadershipOf(driver, lease, nil, nil, now), holderOf(lease)
		holds := func(d *Deployed) bool { return d.LeaseNamespace() == lease.Namespace && len(d.Leaders(l)) > 0 }
		if sidecars := inv.SidecarsOf(driver); slices.ContainsFunc(sidecars, holds) {
			name = sidecars[slices.IndexFunc(sidecars, holds)].String()
		}
		if l.RunsOriginal() {
			name += " (external-provisioner)"
		}
		leaders = append(leaders, fmt.Sprintf("%s holds the leader lease in namespace %s", name, lease.Namespace))
	}
	h := down(ReasonTwoLeaders, "%d sidecars create and delete the driver's volumes, without coordinating with each other: %s; stop all but one",
		len(live), strings.Join(leaders, ", and "))
	h.Kubectl = "get leases -A --field-selector=metadata.name=" + live[0].Name
	return h, true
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

// Health returns what the Leases alone tell.
func (l Leadership) Health() Health {
	switch {
	case l.Err == nil:
		return Health{State: Active}
	case errors.Is(l.Err, ErrInactive):
		return down(ReasonNoLeader, "%v", l.Err)
	}
	return Health{State: Unknown, Cause: l.Err.Error()}
}

// absent returns the state of a driver without a leader and a known workload.
func (inv *Inventory) absent(driver string, l Leadership, now time.Time) Health {
	if !inv.IsCSI(driver) {
		return Health{State: Unknown, Cause: "provisioner " + driver + " is not a CSI driver: see its own log"}
	}
	h := l.Health()
	if !errors.Is(l.Err, errNoLeases) || inv.Err() != nil {
		return h
	}
	installed := inv.Registered.Clone()
	for _, d := range inv.Sidecars {
		if installed.Insert(d.Driver); d.Lease != nil {
			installed.Insert("the driver of " + d.String())
		}
	}
	names := strings.Join(sets.List(installed.Delete("")), ", ")
	// A sidecar whose driver is unknown may be the one that is sought, unless it must be that of others.
	strangers := slices.DeleteFunc(inv.SidecarsOf(""), func(d *Deployed) bool {
		return d.Lease != nil || (len(d.Candidates) > 0 && !slices.Contains(d.Candidates, driver))
	})
	switch {
	case installed.Has(driver) && len(strangers) == 0, len(installed) == 0:
		return h
	case len(strangers) == 0:
		return down(ReasonNotInstalled, "no driver %s is installed: check the provisioner of the StorageClass; the installed drivers are %s", driver, names)
	case installed.Has(driver):
		isDown := func(d *Deployed) bool { return d.Health(l, "", now).State == Down }
		strangers = namedLike(driver, strangers)
		suspect := strangers[max(0, slices.IndexFunc(strangers, isDown))]
		h.Cause += fmt.Sprintf("; its sidecar might be in %s", suspect)
		if theirs := suspect.Health(l, "", now); theirs.State == Down {
			h.Cause, h.Kubectl, h.Check = h.Cause+", where "+theirs.Cause, theirs.Kubectl, theirs.Check
		}
	default:
		h.Cause += fmt.Sprintf("; check the provisioner of the StorageClass too: the installed drivers are %s", names)
	}
	return h
}

// Health returns the state of a workload: that of its leader, else that of its best pod. In node deployment, node
// selects the pod.
func (d *Deployed) Health(l Leadership, node string, now time.Time) Health {
	if d.Options != nil && d.Options.Work.MissingWorkers() != "" {
		return down(ReasonSidecarDown, "%s has --worker-threads=0, so PVCs or released volumes wait forever: remove the flag, "+
			"which also lets it erase the released volumes that are due", d)
	}
	var all []Health
	for _, pod := range d.Leaders(l) {
		all = append(all, d.leaderHealth(pod))
	}
	if len(all) > 0 {
		return best(all)
	}
	for _, pod := range d.Pods {
		if node == "" || !d.PerNode() || pod.Spec.NodeName == node {
			all = append(all, d.podHealth(pod, l, now))
		}
	}
	var h Health
	switch {
	case d.Replicas != nil && *d.Replicas == 0 && !slices.ContainsFunc(all, func(h Health) bool { return h.State == Active }):
		h = down(ReasonNoReplicas, "%s has zero replicas: scale it up, which also lets it erase the released volumes that are due", d.Workload)
		h.Kubectl = fmt.Sprintf("scale -n %s %s --replicas=1", d.Pod.Namespace, d.Arg())
		return h
	case len(all) > 0:
		return best(all)
	case d.PodsErr != nil:
		return l.Health()
	case len(d.Pods) > 0:
		h = down(ReasonPodDown, "%s has no pod on node %s", d.Workload, node)
	default:
		h = down(ReasonPodDown, "%s has no pod: %s", d.Workload, cmp.Or(hint.Plain(workload.FailureOf(d.Workload)), "see its events"))
	}
	h.Kubectl = fmt.Sprintf("describe -n %s %s", d.Pod.Namespace, d.Arg())
	return h
}

// leaderHealth returns the state of the pod that holds a Lease. That proves more than a probe does.
func (d *Deployed) leaderHealth(pod *corev1.Pod) Health {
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

// timeToLead is more than a sidecar with a driver needs to take a free lease.
const timeToLead = time.Minute

// podHealth returns the state of a pod that holds no Lease, or none that can be seen.
func (d *Deployed) podHealth(pod *corev1.Pod, l Leadership, now time.Time) Health {
	fault := d.Fault(pod)
	if h, faulty := d.faultHealth(pod, fault); faulty {
		return h
	}
	runs := fault.Kind == workload.NoFault
	switch {
	case d.Options == nil:
		return l.Health()
	case !d.Options.Election.Enabled: // A leader lease can only be left from earlier times.
		if hasProof := d.Rights != nil || d.Container.ReadinessProbe != nil || d.loggedBy != ""; runs && hasProof {
			return Health{State: Active}
		}
		h := unproven("pod %s has no leader election, and nothing shows that its sidecar works: run check in its container", pod.Name)
		h.Unproven = runs
		return h
	case d.Rights != nil && len(d.Rights.DeniedLeases) > 0:
		return d.denied(d.Rights.DeniedLeases)
	}
	// A sidecar with a kubeconfig of its own may lead in another cluster.
	if nobodyLeads := errors.Is(l.Err, ErrInactive) || errors.Is(l.Err, errNoLeases); !nobodyLeads || !runs || d.Options.OwnKubeconfig {
		return l.Health()
	}
	// A new pod needs some time to lead. That does not excuse one that has led, and has let the lease expire.
	hasLetExpire := l.lease != nil && workload.Holds(pod, holderOf(l.lease))
	if !hasLetExpire && now.Sub(workload.Started(pod, d.Container.Name)) < timeToLead {
		return unproven("pod %s has just started, and does not hold the leader lease yet", pod.Name)
	}
	guess := "it probably lacks RBAC permissions, or cannot open the driver's socket"
	if d.Rights != nil {
		guess = "it is probably waiting for the driver's socket or for a cache"
	}
	h := down(ReasonNoLeader, "pod %s is running, but nobody holds the leader lease: %s; read its log", pod.Name, guess)
	h.Kubectl = logs(pod, workload.Fault{Container: d.Container.Name})
	return h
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
		h.Detail = fault.Cause
	case kind == workload.SidecarUnready && d.Rights == nil:
		h = down(ReasonNoRights, "the sidecar probably lacks RBAC permissions, or cannot open the socket: the driver is running, and %s", fault.Cause)
	case kind == workload.SidecarUnready:
		h = down(ReasonSidecarDown, "the sidecar is probably waiting for the socket, or lacks the RBAC permissions for a feature: %s", fault.Cause)
	default:
		return Health{}, false
	}
	h.Kubectl = logs(pod, fault)
	return h, true
}

func (d *Deployed) denied(rights []string) Health {
	h := down(ReasonNoRights, "the sidecar lacks RBAC permissions: service account %s is not allowed to %s", d.Rights.Account, strings.Join(rights, ", "))
	h.Check = fmt.Sprintf("check -n %s %s", d.Pod.Namespace, d.Arg())
	if d.SharesPod() {
		h.Check += " --container=" + d.Container.Name
	}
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

// namedLike returns the workloads whose namespace and name share the most words with the driver's name.
func namedLike(driver string, all []*Deployed) []*Deployed {
	words := func(name string) sets.Set[string] {
		return sets.New(strings.Split(strings.ReplaceAll(name, ".", "-"), "-")...).Delete("csi")
	}
	byShared := map[int][]*Deployed{}
	most := 0
	for _, d := range all {
		shared := len(words(driver).Intersection(words(d.Pod.Namespace + "-" + d.Name)))
		byShared[shared] = append(byShared[shared], d)
		most = max(most, shared)
	}
	return byShared[most]
}
