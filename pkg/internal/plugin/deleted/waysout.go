package deleted

import (
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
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
		if p.err == nil && p.interim != nil && !guard.Retains(p.interim.pv) {
			patches = append(patches, hint.Command(undo.Retain("kubectl", p.interim.pv.Name)))
		}
	}
	if len(patches) > 0 {
		advice = []string{"Deleting a recreated PVC can erase the data written since. To keep that data, first run: " + strings.Join(patches, " ")}
	}
	for _, refused := range refusals {
		advice = appendNew(advice, a.wayOut(refused))
	}
	return advice
}

func (a adviser) wayOut(refused refusal) string {
	p := refused.plan
	byHand := "run undelete with --reserve-now, restart the pods in the application's own way, and recreate the PVC once it is gone."
	if p.situation == claimRecreated {
		byHand = "delete the PVC, restart the pods in the application's own way, and recreate the PVC once it is gone."
	}
	switch refused.wayOut {
	case inCause:
	case nameCompanions:
		if companions := a.unnamedCompanions(); len(companions) > 0 {
			return "Run this now: " + a.undelete(append(arguments(a.rescue.plans), companions...)...)
		}
		return "Resolve what is reported for that PVC, and then name all these PVCs in one undelete command."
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
		return "To reserve the volumes for the next deployment, run: " + a.undelete(append(arguments(a.rescue.plans), "--reserve-now")...)
	case restartByHand:
		return "To finish manually, " + byHand
	case repeatOrByHand:
		return "Run undelete again once that pod is Ready or gone. To accept the risk instead, " + byHand
	}
	return ""
}

func (a adviser) ownClaim(p plan) string {
	if p.heldBy != nil {
		return "Once the deleted PVC is gone, give the volume a PVC of its own with --as-claim."
	}
	return "To give the old volume a PVC of its own, run: " + a.undeleteAsOwnClaim(p.pv.Name, p.target.Name)
}
