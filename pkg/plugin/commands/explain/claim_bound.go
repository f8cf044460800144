package explain

import (
	"slices"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file explains what is wrong although a PVC is bound, such as a pod that cannot mount the
// volume. Package waits finds these problems, and calls them findings.

// blockingChecks has the check that fails when a bound PVC is blocked, by the reason of the wait.
var blockingChecks = map[string]provisioning.Check{
	waits.ReasonVolumesConflict: {
		Type:      "VolumesCompatible",
		Statement: "a node can reach all volumes of each pod that uses the PVC",
	},
	waits.ReasonNoNodeForVolume: {
		Type:      "VolumeReachable",
		Statement: "each pod that uses the PVC selects a node that can reach the volume",
	},
	waits.ReasonNamespaceTerminating: {
		Type:      "NamespaceActive",
		Statement: "the PVC's namespace is not being deleted",
	},
}

// checkPodsStarted appears in the output only if the pods cannot be listed.
var checkPodsStarted = provisioning.Check{
	Type:      "PodsStarted",
	Statement: "the pods that use the PVC have started",
}

// observeBoundClaim makes the most important problem of a bound PVC the cause, and adds notes about
// the other problems. It leaves a healthy PVC idle.
func (x *Explainer) observeBoundClaim(expl *ClaimExplanation, related *waits.Cluster) {
	// A conflict means that a pod of the PVC has another volume, and no node can reach both.
	conflicts, err := related.ConflictsOf(expl.Claim)
	if len(conflicts) > 0 {
		expl.setBlockedBy(conflicts[0].Wait)
		return
	}
	if err != nil {
		expl.addUnknownCheck(blockingChecks[waits.ReasonVolumesConflict], waits.Unreadable("list pods and nodes", err))
	}

	findings, err := related.OfBound(expl.Claim)
	if err != nil {
		expl.addUnknownCheck(checkPodsStarted, waits.Unreadable("list pods", err))
	}
	// For all PVCs, these two searches would keep every healthy pod of the cluster in memory.
	if !x.explainsAllClaims() {
		findings = slices.Concat(findings, related.OfEarlierMount(expl.Claim), related.OfUnmounted(expl.Claim))
	}
	if len(findings) == 0 {
		return
	}

	primary := findings[0]
	expl.Cause = primary.Cause
	expl.isBoundWithProblem = true
	expl.wait = primary.Wait

	// Only the findings in blockingChecks have a reason.
	if primary.Reason != "" && primary.Stuck(related.Now) {
		expl.setBlockedBy(primary.Wait)
	}
	if !x.callerDescribesDeletion {
		expl.warnIfDeleted()
	}
	expl.noteOtherFindings(primary, findings[1:])
}

// noteOtherFindings adds a note for each finding besides the primary one. Hundreds of pods can
// share a PVC, and most often they share their problem too. So a pod whose problem is already
// described is only named.
func (e *Explanation) noteOtherFindings(primary waits.Finding, others []waits.Finding) {
	describedProblems := sets.New(waits.Pattern(primary.Cause, primary.Names()))
	var podsWithSameProblem []string
	for _, finding := range others {
		problem := waits.Pattern(finding.Cause, finding.Names())
		if finding.Pod != nil && describedProblems.Has(problem) {
			podsWithSameProblem = append(podsWithSameProblem, finding.Pod.Name)
			continue
		}
		describedProblems.Insert(problem)
		e.addNotef("Also, %s.", finding.Cause)
	}

	if len(podsWithSameProblem) > 0 {
		e.addNotef("Other pods with the same problem: %s.", waits.Enumerate(podsWithSameProblem, ", "))
	}
}

// setBlockedBy adds the failed check for a wait, and takes the status and the cause from the wait.
// The wait's reason must be in blockingChecks.
func (e *Explanation) setBlockedBy(wait waits.Wait) {
	check := blockingChecks[wait.Reason]
	e.addClusterCheck(check.Type, check.Statement, CheckFailed, wait.Cause)
	e.wait = wait
	e.setStatusFromWait(wait)
}

// addUnknownCheck adds a check whose result is unknown. It adds a note too, because the short
// output shows no checks for an idle PVC.
func (e *Explanation) addUnknownCheck(check provisioning.Check, cause string) {
	e.addClusterCheck(check.Type, check.Statement, CheckUnknown, cause)
	e.addNotef("It is unknown whether %s: %s.", check.Statement, cause)
}
