package locate

import (
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// DeleteDelay returns the --delete-delay that is in force for the driver of these sidecars, or nil if it is unknown.
// All pods that can delete a volume must agree on it. The options of the calling command, which may be nil, count only
// if the arguments of those pods cannot be read.
func (l Leadership) DeleteDelay(caller *options.Options, sidecars ...*Deployed) *time.Duration {
	values, seesLeader := sets.New[time.Duration](), false
	for _, d := range sidecars {
		pods := d.Leaders(l)
		switch {
		case l.Elected() && len(pods) > 0:
			seesLeader = true
		case l.Elected() && d.yieldsTo(l):
		case d.isRollingOut():
			return nil
		case d.PodsErr != nil && len(d.Pods) == 0:
			return l.callersDelay(caller)
		default: // Any pod might do the work, including the next one that is created from the template.
			pods = append(slices.DeleteFunc(slices.Clone(d.Pods), workload.HasEnded), d.Pod)
		}
		if !addDelays(values, pods, d.Container.Name) {
			return l.callersDelay(caller)
		}
	}
	switch {
	case len(values) == 0, l.Elected() && !seesLeader:
		return l.callersDelay(caller)
	case len(values) > 1:
		return nil
	}
	return &values.UnsortedList()[0]
}

// yieldsTo reports whether the workload deletes nothing while another one holds the leader Lease.
func (d *Deployed) yieldsTo(l Leadership) bool {
	standsBy := d.elects() && d.LeaseNamespace() == l.Namespace
	return standsBy || d.hasNoPods()
}

// callersDelay returns the flag of the sidecar in this container, or else the flag of the command. A standby says
// nothing about the leader, which may belong to another revision.
func (l Leadership) callersDelay(caller *options.Options) *time.Duration {
	switch {
	case caller == nil, caller.Adopted && caller.Election.Enabled && !caller.IsOwnPod(l.Pod()):
	case caller.Adopted, caller.IsSet("delete-delay"):
		return new(caller.Provisioning.DeleteDelay)
	}
	return nil
}

// addDelays adds the --delete-delay of each pod to values, and reports whether it could read them all.
func addDelays(values sets.Set[time.Duration], pods []*corev1.Pod, container string) bool {
	var parsed []string
	for i, pod := range pods {
		sidecar, err := workload.AsStarted(pod, container)
		if err != nil || hidesDelay(sidecar) {
			return false
		}
		if i > 0 && slices.Equal(parsed, sidecar.Args) { // A DaemonSet can have thousands of identical pods.
			continue
		}
		opts, err := options.New(options.Environment{}).OfSidecar(sidecar)
		if err != nil {
			return false
		}
		values.Insert(opts.Provisioning.DeleteDelay)
		parsed = sidecar.Args
	}
	return true
}

var flagWithValue = regexp.MustCompile(`^--?([\w-]+)=`)

// hidesDelay reports whether an argument whose value is unknown might set --delete-delay.
func hidesDelay(sidecar *workload.Sidecar) bool {
	return slices.ContainsFunc(sidecar.Args, func(arg string) bool {
		flag := flagWithValue.FindStringSubmatch(arg)
		setsOtherFlag := flag != nil && flag[1] != "delete-delay"
		return !setsOtherFlag && sidecar.Env.Unresolved(arg) != nil
	})
}
