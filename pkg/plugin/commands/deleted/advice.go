package deleted

import (
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// adviser puts into words what the user has to do next in one namespace. The commands that it
// prints may be run late, twice or on another cluster, so none of them deletes anything without
// checking again.
type adviser struct {
	rescue *rescue
	// request has the namespace and the flags of the command.
	request request
	// results are the results in that namespace.
	results []*result
	// hasUnresolved reports that a request of the command, in any namespace, has failed or has a
	// wrong name.
	hasUnresolved bool
}

// repeatForReal is the advice after a dry run.
const repeatForReal = "To make these changes, run the command without --dry-run."

// advise returns the paragraphs that follow the results of plain undelete.
func (a adviser) advise() []string {
	if warning := a.lostPVWarning(); warning != "" {
		return appendNew(nil, warning, a.companionsAdvice())
	}

	steps := a.nextSteps()
	advice := appendNew(steps, a.unfinishedWork()...)
	if len(steps) > 0 || len(a.plansIn(claimRecreated)) > 0 {
		advice = appendNew(advice, a.unresolvedWarning())
	}
	return advice
}

// lostPVWarning stops the user if a Terminating PV could not be recreated. It returns "" otherwise.
func (a adviser) lostPVWarning() string {
	switch {
	case a.hasFailedWith(errNameTaken):
		return "Don't stop any pod, and don't redeploy yet. Keep the printed manifest, which says where the data is, " +
			"and copy the files out of a running pod. " +
			"Run undelete only after you have freed the name and created the PersistentVolume from that manifest."
	case a.hasFailedWith(errNotRecreated), a.hasFailedWith(errLeftMissing):
		return "Don't stop any pod, and don't redeploy yet. Resolve that cause, and run undelete again."
	}
	return ""
}

// nextSteps says how to get the volumes of the rescue's plans back into use. It may return nothing.
func (a adviser) nextSteps() []string {
	r := a.rescue
	if refusals := r.refusals(); len(refusals) > 0 {
		var advice []string
		for _, refused := range refusals {
			advice = append(advice, refused.sentence())
		}
		return append(advice, a.resolutions(refusals)...)
	}

	switch way, restarting := a.wayBack(); way {
	case byRestart:
		return a.offerRestart(restarting)
	case byManualSteps:
		return []string{a.finishManually(r.plans), undo.RestoreWarning}
	case byLastSteps:
		return a.afterSuccess()
	case byScalingUp:
		// unfinishedWork has the advice for such a claim.
	}
	return nil
}

// offerRestart returns the one command that finishes the rescue of the plans, and what to expect
// from it. The command names PVs and UIDs, because the name of a claim means something else after
// the next accident, or in another cluster.
func (a adviser) offerRestart(plans []plan) []string {
	if len(plans) == 0 {
		return nil
	}

	var volumes, interimNotes []string
	var uids []types.UID
	for _, p := range plans {
		volumes = append(volumes, "pv/"+p.pv.Name)
		uids = append(uids, p.oldClaimUID())
		if p.interim != nil {
			interimNotes = append(interimNotes, fmt.Sprintf(
				"That keeps the data written since PVC %s was recreated, in volume %s.", p.target.Name, p.interim.pv.Name))
		}
	}

	volumes, uids = distinct(volumes), distinct(uids)
	pods := a.rescue.podsToStop(plans)
	goal := "To replace the PVC"
	if len(volumes) > 1 {
		goal += "s"
	}
	goal += formatNames(" and restart pod[|s] %s", podNames(pods))

	advice := []string{goal + ", run: " + hint.Command(a.commands().Restart(volumes, uids))}
	advice = append(advice, interimNotes...)
	return appendNew(advice, detachNote(plans, pods))
}

// detachNote announces a wait of the restarted pods that looks like a failure. It returns "" if
// there are no pods, or if none of the rescued volumes can be attached.
func detachNote(plans []plan, pods []*corev1.Pod) string {
	mayBeAttached := func(p plan) bool {
		isAttachmentUnknown := p.attachmentsErr != nil && !p.driver.notCSI
		return len(p.attachments) > 0 || isAttachmentUnknown
	}
	if len(pods) == 0 || !slices.ContainsFunc(plans, mayBeAttached) {
		return ""
	}
	return "A pod that moves to another node can wait up to a minute for each attached volume, " +
		"with a Multi-Attach error that clears by itself."
}

// unfinishedWork returns the advice for the results that nextSteps doesn't cover.
func (a adviser) unfinishedWork() []string {
	var advice, leftRecreated, ephemeral, doubtful []string
	for _, res := range a.results {
		if res.Doubt != "" {
			doubtful = append(doubtful, res.Claim)
		}

		switch p := res.plan; a.looseEndOf(res) {
		case noLooseEnd:
		case volumeNotAvailable:
			advice = append(advice,
				"Don't redeploy yet. Check kube-controller-manager, and run this command again until it succeeds.")
		case replicaScaledDown:
			advice = append(advice, "To keep a PVC whose pod is still running, scale the StatefulSet up again. "+
				"If a pod has begun to stop, first wait until its PVC is gone and run this command again, "+
				"or that replica comes back empty.")
		case newVolumeKept:
			leftRecreated = append(leftRecreated, p.target.Name)
		case dataDoubted:
			advice = append(advice, a.endOfDoubt(p))
		case claimIsEphemeral:
			ephemeral = append(ephemeral, p.target.Name)
		}
	}

	return appendNew(advice,
		formatNames("The recreated PVC[|s] %s keep[s|] [its|their] new volume[|s]. "+
			"If a recreated PVC is missing data, don't redeploy yet, "+
			"but run undelete with its name instead of --all.", leftRecreated),
		formatNames("PVC[|s] %s [is|are] ephemeral, and cannot outlive [its|their] pod[|s]. Retain keeps the data. "+
			"If you need it, undelete it under another name once the pod is gone.", ephemeral),
		formatNames("Check the files of PVC[|s] %s before you rely on them.", doubtful),
	)
}

// endOfDoubt says how a doubted volume that has a claim of its own gets its old name back. It returns
// "" if it can't.
func (a adviser) endOfDoubt(p plan) string {
	oldName := p.regainableName()
	if oldName == "" {
		return ""
	}
	return fmt.Sprintf("If you find your files in PVC %[1]s, you can give the volume its old name back. "+
		"Check that PersistentVolume %[2]s still has the reclaim policy Retain, and delete PVC %[1]s. "+
		"Once that is gone, run: %[3]s", p.target.Name, p.pv.Name, hint.Command(a.commands().AsClaim(p.pv.Name, oldName)))
}

// unresolvedWarning warns against redeploying while other requests have failed. It returns "" if
// none has.
func (a adviser) unresolvedWarning() string {
	var names []string
	for _, res := range a.results {
		// unfinishedWork has its own warning for errNotAvailable.
		if res.isUnresolved() && !errors.Is(res.err, errNotAvailable) {
			names = append(names, res.name())
		}
	}
	return formatNames("Don't redeploy until you have resolved what is reported for %s, and have run undelete again. "+
		"Otherwise, the application can come back without that data.", distinct(names))
}

// afterSuccess says how the application gets its volumes, once they are all reserved or bound and
// need no restart.
func (a adviser) afterSuccess() []string {
	r := a.rescue
	var advice []string
	for _, p := range r.plans {
		advice = append(advice, a.lastStep(p))
	}

	if a.request.restart {
		pods := r.startingPods()
		missing := without(r.missingClaims(a.request.Namespace, pods), r.isNamed)
		advice = appendNew(advice,
			detachNote(r.plans, pods),
			formatNames("The new pods also need the deleted PVC[|s] %s. "+
				"Redeploy the application to recreate [it|them].", missing),
		)
	}

	if slices.ContainsFunc(a.results, func(res *result) bool { return res.Outcome == outcomeReserved }) {
		advice = append(advice, undo.RestoreWarning)
	}
	return distinct(advice)
}

// lastStep says what is left to do for a plan that has succeeded. It returns "" if nothing is.
func (a adviser) lastStep(p plan) string {
	switch a.remainderOf(p) {
	case awaitPods:
		return formatNames("Not Ready yet: pod[|s] %s.", podNames(a.rescue.startingPods()))
	case nothingAfterRepair:
		return "PersistentVolume " + p.pv.Name + " is repaired."
	case awaitNode:
		return "The PVC can be used only if the node returns with its disk. Deleting the PVC releases its volume again."
	case useClaim:
		return "Use the PVC in a pod. Kubernetes may take a few seconds to show it as Bound. " +
			"Deleting the PVC releases its volume again."
	case awaitClaimDeletion:
		return "Once the deleted PVC is gone, redeploy, unless a controller recreates it."
	case stopPodsOfStatefulSet:
		pods := a.rescue.workloads.podsHolding(p.target.Name)
		return formatNames("Stop pod[|s] %s in the application's own way, "+
			"because a StatefulSet recreates a PVC only for a new pod.", podNames(pods))
	case redeploy:
		return "Redeploy the application. The new PVC must not request more than the volume offers."
	case awaitBinding:
		return a.bindingAdvice(p)
	}
	return ""
}

// bindingAdvice says whether a claim that has no volume yet can get the old one.
func (a adviser) bindingAdvice(p plan) string {
	if misfit := rebind.Misfit(p.existingClaim, p.pv); misfit != "" {
		return fmt.Sprintf("The old volume does not fit PVC %s, because %s. %s", p.target.Name, misfit, a.ownClaimAdvice(p))
	}
	getClaim := hint.Command(hint.Spell("kubectl -n %s get pvc %s", a.request.Namespace, p.target.Name))
	return fmt.Sprintf("PVC %s is Pending. If it gets a volume other than %s, run undelete again. To find out, run: %s",
		p.target.Name, p.pv.Name, getClaim)
}

// afterRestart returns the paragraphs that follow the results of --restart.
func (a adviser) afterRestart(end restartResult) []string {
	switch {
	case end.isDryRun && len(end.refusals) > 0:
		// The usual resolutions assume that the volumes are protected, which a dry run doesn't do.
		return []string{"To protect the data and see your options, run undelete without --restart and --dry-run."}
	case end.isDryRun:
		return a.restartPreview()
	case len(end.refusals) > 0:
		return a.resolutions(end.refusals)
	case end.err != nil:
		return []string{"Don't redeploy yet. Once the cause is resolved, run the same command again to finish."}
	}
	return a.afterSuccess()
}

// restartPreview says what a real restart would delete.
func (a adviser) restartPreview() []string {
	r := a.rescue
	var objects []string
	for _, p := range lists.Filter(r.plans, plan.replacesClaim) {
		objects = appendNew(objects, "pvc/"+p.target.Name)
	}
	pods := r.podsToStop(r.plans)
	for _, name := range podNames(pods) {
		objects = append(objects, "pod/"+name)
	}

	deletions := "It would delete nothing."
	if len(objects) > 0 {
		deletions = formatNames("It would delete %s.", objects)
	}
	return appendNew(nil, deletions, detachNote(r.plans, pods), repeatForReal)
}

// commands returns the builder of undelete commands for the namespace. They repeat --trust-namespace
// if the user has given it.
func (a adviser) commands() remedy.Rescue {
	return remedy.Rescue{Namespace: a.request.Namespace, TrustNamespace: a.request.trustNamespace}
}
