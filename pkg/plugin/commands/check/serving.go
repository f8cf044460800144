package check

// This file implements --serving, which confirms a migration from external-provisioner to
// csi-provisioner. Both programs have the same image name and the same arguments, so the verdict
// Yes needs proof from a running process.

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// servingAnswer answers whether csi-provisioner now serves the driver from the checked workload.
// works is the Report's verdict on whether the sidecar works.
func servingAnswer(settings Settings, facts ClusterFacts, works Answer) Answer {
	deployed := settings.deployed
	leadership := settings.leadershipInAnyNamespace(facts)
	rollout := settings.rollout(facts)
	leaders := facts.clusterLeaders

	switch {
	case rollout.Cause != "":
		// The rollout hasn't finished.
		return answerf(No, "%s", rollout.Cause)
	case leaders.conflict.State == locate.Down:
		// The driver has leaders in several namespaces.
		return answerf(No, "%s", leaders.conflict.Cause)
	case works.Verdict == No:
		return works
	case leadership.RunsOriginal(deployed):
		return answerf(No, "external-provisioner serves the driver; the pods of %s have the image %s",
			deployed, imageList(deployed))
	case leaders.err != nil:
		return answerf(Undecided, "another sidecar may serve the driver too: %v", leaders.err)
	case deployed.PodsErr != nil:
		return answerf(Undecided, "%v", deployed.PodsErr)
	case settings.isLedByAnotherWorkload(leadership):
		return answerf(No, "the leader lease in namespace %s is held by %s, which is not a pod of %s",
			leadership.Namespace, leadership.Holder, deployed)
	}

	// Nothing speaks against the migration, so look for proof of it.
	health := settings.health(facts)
	// Without leader election, a healthy sidecar may leave no sign that it is active. Its log can
	// still provide the proof.
	onlyLacksProof := health.Unproven && !settings.LeaderElection
	if health.State != locate.Active && !onlyLacksProof {
		return answerf(Undecided, "%s", health.Cause)
	}
	if settings.LeaderElection {
		return servingAnswerWithElection(deployed, leadership)
	}
	return servingAnswerWithoutElection(deployed, leadership, facts.logErr)
}

// isLedByAnotherWorkload reports whether the leader lease is held, but not by a pod of the checked
// workload.
func (s Settings) isLedByAnotherWorkload(leadership locate.Leadership) bool {
	if leadership.Holder == "" {
		return false
	}
	return leadership.Namespace != s.Namespace || len(s.deployed.Leaders(leadership)) == 0
}

// servingAnswerWithElection returns the answer for a healthy workload that holds the leader lease.
// The Lease is the proof, because its holder's identity shows which program wrote it.
func servingAnswerWithElection(deployed *locate.Deployed, leadership locate.Leadership) Answer {
	pod := leadership.PodAmong(deployed)
	if pod == "" {
		// With hostNetwork, the Lease may name the node instead of the pod.
		return answerf(Yes, "a pod of %s holds the leader lease", deployed)
	}
	return answerf(Yes, "pod %s holds the leader lease", pod)
}

// servingAnswerWithoutElection returns the answer for a workload without leader election, in which
// every running pod may provision. logErr is the error from reading the sidecar's log.
func servingAnswerWithoutElection(deployed *locate.Deployed, leadership locate.Leadership, logErr error) Answer {
	switch {
	case deployed.HasStoppingPod():
		return answerf(Undecided, "an old pod of %s is still stopping, and may run external-provisioner", deployed)
	case leadership.RunsOurs(deployed):
		return answerf(Yes, "it provisions in pod %s", cmp.Or(deployed.ProvisioningPod(), leadership.Pod()))
	case logErr != nil:
		return answerf(Undecided, "without leader election, only the sidecar's log can confirm it: %v", logErr)
	default:
		return answerf(Undecided,
			"the log of container %s (%s) does not show that csi-provisioner has begun to provision; "+
				"if the log was rotated, restart the pods",
			deployed.Container.Name, imageList(deployed))
	}
}

// answerf returns an Answer with a formatted reason.
func answerf(verdict Verdict, format string, args ...any) Answer {
	return Answer{Verdict: verdict, Reason: fmt.Sprintf(format, args...)}
}

// imageList returns the sidecar images of the workload's pods, for a message.
func imageList(deployed *locate.Deployed) string {
	return strings.Join(deployed.Images(), ", ")
}
