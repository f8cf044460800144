package deleted

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
)

// sentence is how plain undelete reports the refusal.
func (r refusal) sentence() string {
	if r.isHazard {
		return "Don't restart or redeploy the pods of PVC " + r.plan.target.Name + " yet: " + r.cause + "."
	}
	return "PVC " + r.plan.target.Name + " cannot be replaced automatically: " + r.cause + "."
}

// waysOut returns what to do about the refusals.
func (a adviser) waysOut(refusals []refusal) (advice []string) {
	var patches []string
	for _, p := range a.rescue.plans {
		if p.err != nil || p.interim == nil {
			continue
		}
		retainWouldHelp := !guard.Retains(p.interim.pv) && !p.interim.ignoresRetain() && !a.rescue.isReverted(p.interim)
		if retainWouldHelp {
			patches = append(patches, hint.Command(remedy.Retain(p.interim.pv.Name)))
		}
	}
	if len(patches) > 0 {
		advice = []string{"Deleting a recreated PVC can erase the data written since. To keep that data, first run: " + strings.Join(patches, " ")}
	}
	for _, refused := range refusals {
		advice = appendNew(advice, a.wayOut(refused))
	}
	return appendNew(advice, a.manualWayOut(refusals))
}

// manualWayOut returns the steps by hand for all claims together, because the pods of one may have others. It returns ""
// if no refusal calls for them, or if one makes them harmful.
func (a adviser) manualWayOut(refusals []refusal) string {
	plans, found := a.rescue.plans, sets.New[wayOut]()
	for _, refused := range refusals {
		if refused.wayOut == useOwnClaim {
			plans = filter(plans, func(p plan) bool { return p.request != refused.plan.request })
		} else {
			found.Insert(refused.wayOut)
		}
	}
	switch {
	case len(found) == 0, !sets.New(restartByHand, repeatOrByHand).IsSuperset(found):
		return ""
	case found.Has(restartByHand):
		return "To finish manually, " + a.stepsByHand(plans)
	}
	return "Once that has changed, run undelete again. To accept the risk instead, " + a.stepsByHand(plans)
}

// stepsByHand returns how to replace the claims of the plans. It has no command that deletes, which could be pasted too late.
func (a adviser) stepsByHand(plans []plan) string {
	plans = filter(plans, plan.replaces)
	var recreated, all []string
	var pinned []*corev1.Pod
	var reserve, scale string
	for _, p := range plans {
		all, pinned = append(all, p.target.Name), append(pinned, a.rescue.pinned(p)...)
		if p.existing.DeletionTimestamp == nil && p.situation == claimRecreated {
			recreated = append(recreated, p.target.Name)
		}
		if p.state == terminating && !a.request.reserveNow {
			reserve = "run undelete with --reserve-now"
		}
	}
	if len(pinned) > 0 {
		scale = "scale the application to zero"
	}
	others := slices.DeleteFunc(a.rescue.podsToStop(plans), func(pod *corev1.Pod) bool { return slices.Contains(pinned, pod) })
	return strings.Join(appendNew(nil,
		reserve,
		scale,
		naming("delete the PVC[|s] %s", recreated),
		naming("stop pod[|s] %s in the application's own way", podNames(others)),
		naming("wait for the deleted PVC[|s] %s to go, and redeploy.", all),
	), ". Then ")
}

func (a adviser) wayOut(refused refusal) string {
	p := refused.plan
	switch refused.wayOut {
	case inCause, restartByHand, repeatOrByHand:
	case nameCompanions:
		return cmp.Or(a.protectCompanions(), "Resolve what is reported for that PVC, and then name all these PVCs in one undelete command.")
	case nameOrChoose:
		return "Name all these PVCs in one undelete command, or write pv/" + p.pv.Name + " to switch only this one."
	case removeOwner:
		return "Remove the pod from the ownerReferences of that PVC, and run undelete again."
	case changeTemplate:
		return "Delete the StatefulSet with --cascade=orphan, which keeps its pods and PVCs. Recreate it with a template that the volume fits, and run undelete again."
	case useOwnClaim:
		return a.ownClaim(p)
	case reserveAtOnce:
		if p.situation == claimRecreated {
			return "Once the namespace is gone, recreate it and redeploy."
		}
		return "To reserve the volumes for the next deployment, run: " + hint.Command(a.commands().ReserveNow(arguments(a.rescue.plans)))
	case handOver:
		return ifNotPermitted + "."
	case repeatLater:
		return "Once that has changed, run undelete again."
	}
	return ""
}

func (a adviser) ownClaim(p plan) string {
	if p.heldBy != nil {
		return "Once the deleted PVC is gone, give the volume a PVC of its own with --as-claim."
	}
	return "To give the old volume a PVC of its own, run: " + a.undeleteAsOwnClaim(p.pv.Name, p.target.Name)
}
