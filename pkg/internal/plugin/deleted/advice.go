package deleted

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// adviser puts into words what the user has to do next in one namespace. Its commands may be run late, twice or on
// another cluster, so none of them deletes anything without checking again.
type adviser struct {
	rescue *rescue
	// request has the namespace and the flags of the command.
	request request
	results []*result
	// incomplete is set if any request of the command is unresolved.
	incomplete bool
}

// plansToFinish returns the plans of the results that the advice should bring to an end.
func (a adviser) plansToFinish(s *snapshot) (plans []plan) {
	for _, done := range a.results {
		p := done.plan
		mayBeHealthy := a.request.all && p.situation == claimRecreated && !s.isDeleted(p.existing)
		if p.volume != nil && !mayBeHealthy && !s.goesWithItsPod(p) {
			plans = append(plans, p)
		}
	}
	return plans
}

// goesWithItsPod reports whether the plan is for an ephemeral claim that a running pod still has. No restart can bring that back.
func (s *snapshot) goesWithItsPod(p plan) bool {
	app := s.apps[p.target.Namespace]
	return p.situation == claimTerminating && s.isEphemeral(p.target) && len(app.holders(p.target.Name)) > 0
}

// advise returns the paragraphs of plain undelete.
func (a adviser) advise() []string {
	r := a.rescue
	refusals, restarting := r.refusals(), filter(r.plans, r.needsRestart)
	isStillUsed := func(p plan) bool { return !r.isDraining(p.target.Name) }
	var advice []string
	switch {
	case a.failedWith(errNameTaken):
		advice = []string{"Don't stop any pod, and don't redeploy yet. Keep the printed manifest, which says where the data is, " +
			"and copy the files out of a running pod. Run undelete only after you have freed the name and created the PersistentVolume from that manifest."}
		return appendNew(advice, a.protectCompanions())
	case a.failedWith(errNotRecreated), a.failedWith(errLeftMissing):
		advice = []string{"Don't stop any pod, and don't redeploy yet. Resolve that cause, and run undelete again."}
		return appendNew(advice, a.protectCompanions())
	case len(refusals) > 0:
		for _, refused := range refusals {
			advice = append(advice, refused.sentence())
		}
		advice = append(advice, a.waysOut(refusals)...)
	case a.incomplete: // A recreated claim can wait, and should switch together with the unresolved ones.
		advice = a.offerRestart(filter(restarting, func(p plan) bool { return p.situation != claimRecreated }))
	case a.request.reserveNow && slices.ContainsFunc(a.in(claimTerminating), isStillUsed): // A restart of the other claims could be refused.
		advice = []string{"To finish manually, " + a.stepsByHand(r.plans), undo.RestoreWarning}
	case len(restarting) > 0:
		advice = a.offerRestart(restarting)
	case len(a.in(claimDoomed)) == 0:
		advice = a.afterSuccess()
	}
	return appendNew(advice, a.unfinishedWork(len(advice) > 0)...)
}

func (a adviser) failedWith(cause error) bool {
	return slices.ContainsFunc(a.results, func(done *result) bool { return errors.Is(done.err, cause) })
}

// in returns the plans that are in the situation.
func (a adviser) in(s situation) []plan {
	return filter(a.rescue.plans, func(p plan) bool { return p.situation == s })
}

// offerRestart returns the one command that finishes the rescue. It names volumes and UIDs, because the name of a claim
// means something else after the next accident, or in another cluster.
func (a adviser) offerRestart(plans []plan) []string {
	if len(plans) == 0 {
		return nil
	}
	var volumes, fates []string
	var uids []types.UID
	for _, p := range plans {
		volumes = appendNew(volumes, "pv/"+p.pv.Name)
		if !slices.Contains(uids, p.oldUID()) {
			uids = append(uids, p.oldUID())
		}
		if p.interim != nil {
			fates = append(fates, fmt.Sprintf("That keeps the data written since PVC %s was recreated, in volume %s.", p.target.Name, p.interim.pv.Name))
		}
	}
	goal := "To replace the PVC"
	if len(volumes) > 1 {
		goal += "s"
	}
	goal += naming(" and restart pod[|s] %s", podNames(a.rescue.podsToStop(plans)))
	offer := goal + ", run: " + hint.Command(a.commands().Restart(volumes, uids))
	return appendNew(append([]string{offer}, fates...), detachNote(plans, a.rescue.podsToStop(plans)))
}

// detachNote announces a wait of the restarted pods that looks like a failure. It returns "" if
// there are no pods, or if none of the rescued volumes can be attached.
func detachNote(plans []plan, pods []*corev1.Pod) string {
	mayBeAttached := func(p plan) bool { return len(p.attachments) > 0 || (p.attachmentsErr != nil && !p.driver.notCSI) }
	if len(pods) == 0 || !slices.ContainsFunc(plans, mayBeAttached) {
		return ""
	}
	return "A pod that moves to another node can wait up to a minute for each attached volume, with a Multi-Attach error that clears by itself."
}

// unfinishedWork returns what the advice so far leaves undone. hasAdvice reports whether there is any.
func (a adviser) unfinishedWork(hasAdvice bool) (advice []string) {
	var unresolved, leftAlone, ephemeral, doubtful []string
	for _, done := range a.results {
		if done.Doubt != "" {
			doubtful = append(doubtful, done.Claim)
		}
		switch p := done.plan; {
		case errors.Is(done.err, errNotOffered):
			advice = append(advice, "Don't redeploy yet. Check kube-controller-manager, and run this command again until it succeeds.")
		case done.isUnresolved():
			unresolved = appendNew(unresolved, done.name(false))
		case p.situation == claimDoomed:
			advice = append(advice, "To keep a PVC whose pod is still running, scale the StatefulSet up again. "+
				"If a pod has begun to stop, first wait until its PVC is gone and run this command again, or that replica comes back empty.")
		case p.situation == claimRecreated && !a.rescue.isNamed(p.target.Name):
			leftAlone = append(leftAlone, p.target.Name)
		case a.rescue.goesWithItsPod(p):
			ephemeral = append(ephemeral, p.target.Name)
		}
	}
	advice = append(advice,
		naming("The recreated PVC[|s] %s keep[s|] [its|their] new volume[|s]. If a recreated PVC is missing data, don't redeploy yet, "+
			"but run undelete with its name instead of --all.", leftAlone),
		naming("PVC[|s] %s [is|are] ephemeral, and cannot outlive [its|their] pod[|s]. Retain keeps the data. "+
			"If you need it, undelete it under another name once the pod is gone.", ephemeral),
		naming("Check the files of PVC[|s] %s before you rely on them.", doubtful))
	if hasAdvice || len(a.in(claimRecreated)) > 0 {
		advice = append(advice, naming("Don't redeploy until you have resolved what is reported for %s, and have run undelete again. "+
			"Otherwise, the application can come back without that data.", unresolved))
	}
	return advice
}

// afterSuccess returns how the application gets the volumes, which are all reserved or bound and need no restart.
func (a adviser) afterSuccess() (advice []string) {
	for _, p := range a.rescue.plans {
		advice = appendNew(advice, a.lastStep(p))
	}
	if a.request.restart {
		advice = appendNew(advice, detachNote(a.rescue.plans, a.rescue.starting()))
		lacked := slices.DeleteFunc(a.rescue.lackedClaims(a.request.Namespace, a.rescue.starting()), a.rescue.isNamed)
		advice = appendNew(advice, naming("The new pods also need the deleted PVC[|s] %s. Redeploy the application to recreate [it|them].", lacked))
	}
	if slices.ContainsFunc(a.results, func(done *result) bool { return done.Outcome == outcomeReserved }) {
		advice = append(advice, undo.RestoreWarning)
	}
	return advice
}

func (a adviser) lastStep(p plan) string {
	switch holders := a.rescue.app.holders(p.target.Name); {
	case p.request.restart && p.situation == claimBound:
		return naming("Not Ready yet: pod[|s] %s.", podNames(a.rescue.starting()))
	case p.request.repairs(p.volume):
		return "PersistentVolume " + p.pv.Name + " is repaired."
	case p.loss != "":
		return "The PVC can be used only if the node returns with its disk. Deleting the PVC releases its volume again."
	case p.binds(), p.creates():
		return "Use the PVC in a pod. Kubernetes may take a few seconds to show it as Bound. Deleting the PVC releases its volume again."
	case p.situation == claimTerminating:
		return "Once the deleted PVC is gone, redeploy, unless a controller recreates it."
	case p.situation == claimGone && a.rescue.app.isFromTemplate(p.target.Name, holders):
		return naming("Stop pod[|s] %s in the application's own way, because a StatefulSet recreates a PVC only for a new pod.", podNames(holders))
	case p.situation == claimGone:
		return "Redeploy the application. The new PVC must not request more than the volume offers."
	}
	if misfit := rebind.Misfit(p.existing, p.pv); misfit != "" {
		return fmt.Sprintf("The old volume does not fit PVC %s, because %s. %s", p.target.Name, misfit, a.ownClaim(p))
	}
	return fmt.Sprintf("PVC %s is Pending. If it gets a volume other than %s, run undelete again. To find out, run: %s",
		p.target.Name, p.pv.Name, hint.Command("kubectl -n "+a.request.Namespace+" get pvc "+p.target.Name))
}

// afterRestart returns the paragraphs of --restart.
func (a adviser) afterRestart(end ending, isDryRun bool) []string {
	switch {
	case isDryRun && len(end.refusals) > 0: // The ways out assume that the volumes are protected.
		return []string{"To protect the data and see your options, run undelete without --restart and --dry-run."}
	case isDryRun:
		var objects []string
		for _, p := range filter(a.rescue.plans, plan.replaces) {
			objects = appendNew(objects, "pvc/"+p.target.Name)
		}
		pods := a.rescue.podsToStop(a.rescue.plans)
		for _, name := range podNames(pods) {
			objects = append(objects, "pod/"+name)
		}
		deletions := cmp.Or(naming("It would delete %s.", objects), "It would delete nothing.")
		return appendNew(nil, deletions, detachNote(a.rescue.plans, pods), repeatForReal)
	case len(end.refusals) > 0:
		return a.waysOut(end.refusals)
	case end.err != nil:
		return []string{"Don't redeploy yet. Once the cause is resolved, run the same command again to finish."}
	}
	return a.afterSuccess()
}

func (a adviser) hasResult(claim string) bool {
	return slices.ContainsFunc(a.results, func(done *result) bool { return done.Claim == claim })
}

// unnamedCompanions returns the deleted claims that the command should have named too.
func (a adviser) unnamedCompanions() (names []string) {
	for _, refused := range a.rescue.refusals() {
		if refused.wayOut == nameCompanions {
			names = appendNew(names, a.rescue.deletedCompanions(refused.plan)...)
		}
	}
	return slices.DeleteFunc(names, a.hasResult)
}

// overlooked returns notes about the claims of the namespace that probably had the same accident, and that nothing else mentions.
func (a adviser) overlooked() []string {
	var endangered, recreated, notes []string
	companions := a.unnamedCompanions()
	for key, volumes := range a.rescue.byClaim {
		switch claim := a.rescue.claims[key]; {
		case key.Namespace != a.request.Namespace, a.hasResult(key.Name), slices.Contains(companions, key.Name):
		case slices.ContainsFunc(volumes, a.rescue.isEndangered) && !a.rescue.wentWithItsPod(key):
			endangered = append(endangered, key.Name)
		case claim != nil && a.rescue.isRecreated(claim):
			recreated = append(recreated, key.Name)
		}
	}
	if slices.Sort(endangered); len(endangered) > 0 {
		notes = []string{"Other PVCs in this namespace were deleted too, and are not protected. To keep their data, run this before their pods stop: " + hint.Command(a.commands().Protect(endangered))}
	}
	return appendNew(notes, a.goneToo(slices.Concat(companions, endangered)), naming("PVC[|s] %s [was|were] recreated too, and still [has|have] an earlier volume. "+
		"If data is missing there, name [it|them] in the same undelete command, so that all switch back together.", recreated))
}

// maxGoneToo limits the names in that note. Hourly backups leave dozens.
const maxGoneToo = 10

// goneToo names the other deleted claims that a redeployment would bring back empty, unless they are mentioned already.
// Without pods, nothing shows which of them the application has. It returns "" if no plan leads to a redeployment.
func (a adviser) goneToo(mentioned []string) string {
	r := a.rescue
	awaitsRedeployment := func(p plan) bool {
		return (p.situation == claimGone || p.situation == claimTerminating) && !p.creates() && !r.needsRestart(p)
	}
	if !slices.ContainsFunc(r.plans, awaitsRedeployment) {
		return ""
	}
	volumes := r.volumes(func(v *volume) bool {
		isOverlooked := v.claim.Namespace == a.request.Namespace && !a.hasResult(v.claim.Name) && !slices.Contains(mentioned, v.claim.Name)
		return isOverlooked && v.state == released && r.claims[v.claim] == nil && r.awaitsRescue(v.claim) && !v.needsCopy()
	})
	// The latest releases are most likely part of the accident.
	slices.SortStableFunc(volumes, func(a, b *volume) int { return b.releasedAt(r.now).Compare(a.releasedAt(r.now)) })
	var names []string
	for _, v := range volumes {
		if names = appendNew(names, v.claim.Name); len(names) == maxGoneToo {
			break
		}
	}
	return naming("PVC[|s] %s [was|were] deleted too, and still [has|have] a volume. Undelete each PVC that the application needs "+
		"first, or it comes back empty. The command deleted lists them all.", names)
}

// arguments returns the names with which the plans were requested.
func arguments(plans []plan) (names []string) {
	for _, p := range plans {
		names = append(names, p.request.argument())
	}
	return names
}

// protectCompanions returns the command that also names the unnamed companions; "" if there are none.
func (a adviser) protectCompanions() string {
	if companions := a.unnamedCompanions(); len(companions) > 0 {
		return "Run this now: " + hint.Command(a.commands().Protect(append(arguments(a.rescue.plans), companions...)))
	}
	return ""
}

// commands returns our own commands for the namespace, with the consent that the user has given already.
func (a adviser) commands() remedy.Rescue {
	return remedy.Rescue{Namespace: a.request.Namespace, TrustNamespace: a.request.trustNamespace}
}

// undeleteAsOwnClaim returns the command that gives the volume a name that no claim or volume has.
func (a adviser) undeleteAsOwnClaim(pvName, oldName string) string {
	claim := types.NamespacedName{Namespace: a.request.Namespace, Name: oldName}
	for a.rescue.claims[claim] != nil || len(a.rescue.byClaim[claim]) > 0 {
		claim.Name += "-old"
	}
	return hint.Command(a.commands().AsClaim(pvName, claim.Name))
}
