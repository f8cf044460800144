package check

// This file checks the running pods of a workload. They show what the spec doesn't, such as a
// missing image or a socket that cannot be opened.

import (
	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

// checkHealth reports the state of the workload's pods, as the command status would.
func (r *Report) checkHealth(settings Settings, facts ClusterFacts) {
	const withCurrentArgs = "with the current arguments, "
	deployed := settings.deployed
	health := settings.health(facts)

	sidecarFails := health.Reason == locate.ReasonSidecarDown || health.Reason == locate.ReasonNoRights
	// Unproven means that everything could be read, and that nothing speaks against the sidecar.
	isInDoubt := health.State == locate.Unknown && !health.Unproven

	switch {
	case deployed.PodsErr != nil && health.Reason != locate.ReasonNoReplicas:
		// Without the pods, only a workload that is scaled to zero can be judged.
		r.addWithImpact(impactUndecided, checkTypePod, "%v", deployed.PodsErr)
	case settings.argsOverridden && health.Reason == locate.ReasonNoLeader:
		// The user may be trying out leader election, which the pods don't have yet.
		r.addHealth(impactWarning, withCurrentArgs, health)
	case settings.argsOverridden && sidecarFails:
		// The pods don't have the user's arguments yet, which might make the sidecar work.
		r.addHealth(impactUndecided, withCurrentArgs, health)
	case health.State == locate.Down:
		r.addHealth(impactFatal, "", health)
	case isInDoubt && settings.Driver != "":
		// An unknown state counts only if the driver's name is known. Without the name, the state is
		// unknown merely because the driver's Lease can't be found.
		r.addHealth(impactUndecided, "", health)
	case settings.rollout(facts).Stalled:
		// checkRollout names the faulty pod.
	default:
		r.warnOfFaultyPod(checkTypeOf(health), deployed)
	}
}

// addHealth adds a check whose message is the prefix followed by the cause of the workload's state.
func (r *Report) addHealth(effect impact, prefix string, health locate.Health) {
	r.addWithImpact(effect, checkTypeOf(health), "%s%s", prefix, health.Cause)

	// The command is appended afterward so that only the check has it. The verdict's reason must
	// stay on one line for scripts.
	if !health.Kubectl.IsZero() {
		added := &r.Checks[len(r.Checks)-1]
		added.Message += ". Run " + hint.Command(health.Kubectl)
	}
}

// checkTypeOf returns the Type of the check that reports a workload's state.
func checkTypeOf(health locate.Health) string {
	switch health.Reason {
	case locate.ReasonNoLeader:
		return "LeaderLease"
	case locate.ReasonNoReplicas:
		return checkTypeWorkload
	default:
		return checkTypePod
	}
}

// warnOfFaultyPod warns of the first pod that should be running but has a fault, if there is one.
func (r *Report) warnOfFaultyPod(checkType string, deployed *locate.Deployed) {
	for _, pod := range deployed.Pods {
		if pod.DeletionTimestamp != nil || workload.HasEnded(pod) {
			continue
		}
		if fault := deployed.Fault(pod); fault.Kind != workload.NoFault {
			r.Add(Warning, checkType, "not all pods are ready: %s", fault.Cause)
			return
		}
	}
}

// checkRollout reports a rollout that has stalled. That matters because the other checks examine
// the pod template, which is then not what is running.
func (r *Report) checkRollout(settings Settings, facts ClusterFacts) {
	rollout := settings.rollout(facts)
	if !rollout.Stalled {
		return
	}

	if settings.argsOverridden {
		// The user may be trying out the remedy.
		r.addWithImpact(impactWarning, "Rollout", "with the current arguments, %s", rollout.Cause)
		return
	}
	r.addWithImpact(impactPartial, "Rollout", "%s", rollout.Cause)
}

// rollout returns the state of the workload's rollout, or the zero value if no workload is checked.
func (s Settings) rollout(facts ClusterFacts) workload.Rollout {
	if s.deployed == nil {
		return workload.Rollout{}
	}
	return s.deployed.Rollout(s.deployed.Pods, s.deployed.Container.Name, facts.now)
}

// health returns the state of the workload's pods, or the zero value if no workload is checked.
func (s Settings) health(facts ClusterFacts) locate.Health {
	if s.deployed == nil {
		return locate.Health{}
	}

	// With nil Rights, Health guesses that an unready sidecar lacks permissions. Empty Rights say
	// that the basic permissions are granted, which also lets a ready pod without leader election
	// count as active. Denied permissions aren't passed on, because checkRights has the details.
	deployed := *s.deployed
	if facts.hasEssentialRights() {
		deployed.Rights = &locate.Rights{}
	}
	return deployed.Health(s.leadership(facts), "", facts.now)
}

// hasEssentialRights reports whether the sidecar is known to have all permissions that affect
// whether it works.
func (f ClusterFacts) hasEssentialRights() bool {
	for _, rights := range f.Rights {
		lacksEssential := len(rights.Denied) > 0 && rights.ifDenied.impact.works != ""
		if lacksEssential || rights.Err != nil {
			return false
		}
	}
	return true
}
