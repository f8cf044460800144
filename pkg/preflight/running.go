package preflight

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/workload"
)

// checkReadiness reports what a spec doesn't show, such as a missing image or a socket that cannot be opened.
func (r *Report) checkReadiness(s Settings, f Facts) {
	const kind = "Pod"
	if f.podsErr != nil {
		r.add(undecided, kind, "%v", f.podsErr)
		return
	}
	container, where := s.Sidecar.Container.Name, "any pod"
	if s.leader(f) != nil {
		where = "the leader"
	}
	switch state := s.state(f); state.Stage {
	case workload.Ended:
		r.add(fatal, kind, "container %s runs in no pod: %s; see the events of %s", container, state.Reason, s.Workload)
	case workload.NotStarted:
		r.add(fatal, kind, "container %s has not started in %s: %s", container, where, state.Reason)
	case workload.NotReady: // which may be for a reason that other arguments, or this program, do not have
		r.add(undecided, kind, "container %s is not ready in %s: %s", container, where, state.Reason)
	case workload.DriverNotReady:
		r.add(undecided, kind, "%s", state.Reason)
	case workload.Ready:
		for _, pod := range f.pods {
			if other := workload.StateOf(&pod, container); other.Stage != workload.Ready && other.Stage != workload.Ended {
				r.Add(Warning, kind, "not all pods are ready: %s", other.Reason)
				return
			}
		}
	}
}

// state returns the state of the pod on which provisioning depends: the leader, or else the best one.
func (s Settings) state(f Facts) workload.State {
	if s.Sidecar == nil {
		return workload.State{}
	}
	if leader := s.leader(f); leader != nil {
		return workload.StateOf(leader, s.Sidecar.Container.Name)
	}
	return workload.Best(f.pods, s.Sidecar.Container.Name)
}

// leader returns the pod of the workload that holds the leader lease and is not about to lose it, or nil.
func (s Settings) leader(f Facts) *corev1.Pod {
	holder := f.leaseHolder()
	i := slices.IndexFunc(f.pods, func(pod corev1.Pod) bool {
		return workload.Holds(&pod, holder) && workload.StateOf(&pod, s.Sidecar.Container.Name).Stage > workload.NotStarted
	})
	if i < 0 || !s.LeaderElection {
		return nil
	}
	return &f.pods[i]
}

// timeToLead is more than a sidecar with a driver needs to take a free lease.
const timeToLead = time.Minute

func (s Settings) hasHadTimeToLead(f Facts) bool {
	since := s.state(f).Since
	return !s.changed && !since.IsZero() && f.now.Sub(since) > timeToLead+clockSkew
}

// servesReadyz reports whether the sidecar is known to be this program. The image of external-provisioner has the same
// name, but its identity in the leader lease has no "_".
func (s Settings) servesReadyz(f Facts) bool {
	return s.Sidecar == nil || s.leader(f) != nil && strings.Contains(f.leaseHolder(), "_")
}
