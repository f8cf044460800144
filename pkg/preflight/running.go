package preflight

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/workload"
)

// checkHealth reports what the command status says of the workload. That shows what a spec doesn't, such as a missing
// image or a socket that cannot be opened.
func (r *Report) checkHealth(s Settings, f Facts) {
	d, h := s.deployed, s.health(f)
	kind := "Pod"
	report := func(i impact, prefix string) {
		r.add(i, kind, "%s%s", prefix, h.Cause)
		if h.Kubectl != "" { // Only the row gets the command, so that the verdict stays on one line for scripts.
			r.Checks[len(r.Checks)-1].Message += ". Run " + hint.Command("kubectl "+h.Kubectl)
		}
	}
	switch h.Reason {
	case locate.ReasonNoLeader:
		kind = "LeaderLease"
	case locate.ReasonNoReplicas:
		kind = "Workload"
	}
	switch {
	case d.PodsErr != nil && h.Reason != locate.ReasonNoReplicas:
		r.add(undecided, "Pod", "%v", d.PodsErr)
	case s.changed && h.Reason == locate.ReasonNoLeader: // The pods may have no leader election yet.
		report(minor, "with the current arguments, ")
	case s.changed && (h.Reason == locate.ReasonSidecarDown || h.Reason == locate.ReasonNoRights):
		report(undecided, "with the current arguments, ")
	case h.State == locate.Down:
		report(fatal, "")
	case h.State == locate.Unknown && !h.Unproven && s.Driver != "": // Without the driver's name, its lease is unknown.
		report(undecided, "")
	case s.rollout(f).Stalled: // checkRollout names the pod.
	default:
		hasFault := func(pod *corev1.Pod) bool {
			return pod.DeletionTimestamp == nil && !workload.HasEnded(pod) && d.Fault(pod).Kind != workload.NoFault
		}
		if i := slices.IndexFunc(d.Pods, hasFault); i >= 0 {
			r.Add(Warning, kind, "not all pods are ready: %s", d.Fault(d.Pods[i]).Cause)
		}
	}
}

// checkRollout reports a rollout that has stalled. The checks are about the template, which then is not what runs.
func (r *Report) checkRollout(s Settings, f Facts) {
	switch rollout := s.rollout(f); {
	case rollout.Stalled && s.changed: // The caller may be trying the remedy.
		r.add(minor, "Rollout", "with the current arguments, %s", rollout.Cause)
	case rollout.Stalled:
		r.add(partial, "Rollout", "%s", rollout.Cause)
	}
}

// rollout returns that of the workload, the zero value for a command line.
func (s Settings) rollout(f Facts) workload.Rollout {
	if s.deployed == nil {
		return workload.Rollout{}
	}
	return s.deployed.Rollout(s.deployed.Pods, s.deployed.Container.Name, f.now)
}

// health returns the state of the workload, the zero value for a command line.
func (s Settings) health(f Facts) locate.Health {
	if s.deployed == nil {
		return locate.Health{}
	}
	d := *s.deployed
	// If all rights are granted, an unready sidecar has another cause. Otherwise checkRights says more than a guess.
	if !slices.ContainsFunc(f.Rights, func(r Rights) bool { return r.Err != nil || (len(r.Denied) > 0 && r.without.works != "") }) {
		d.Rights = &locate.Rights{}
	}
	return d.Health(s.leadership(f), "", f.now)
}

// leadership returns who holds the leader lease.
func (s Settings) leadership(f Facts) locate.Leadership {
	switch {
	case s.Driver == "":
		return s.deployed.Leadership(f.now)
	case s.Node && !s.LeaderElection, apierrors.IsNotFound(f.LeaseErr): // On nodes, the lease is only that of the clean-up.
		return locate.LeadershipOf(s.Driver, nil, nil, nil, f.now)
	case f.LeaseErr != nil:
		return locate.LeadershipOf(s.Driver, nil, f.LeaseErr, nil, f.now)
	}
	return locate.LeadershipOf(s.Driver, f.Lease, nil, nil, f.now)
}

func (s Settings) hasReadyPod() bool {
	d := s.deployed
	return d != nil && slices.ContainsFunc(d.Pods, func(pod *corev1.Pod) bool { return d.Fault(pod).Kind == workload.NoFault })
}

// servesReadyz reports whether the sidecar is known to be this program. external-provisioner has no such route.
func (s Settings) servesReadyz(f Facts) bool {
	l := s.leadership(f)
	return s.deployed == nil || (len(s.deployed.Leaders(l)) > 0 && !l.RunsOriginal())
}
