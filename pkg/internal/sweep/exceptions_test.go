package sweep

import (
	"slices"
	"strings"
)

// exception is a limit that the manual admits. One that matches no case fails the full sweep.
type exception struct {
	name    string
	manual  string
	rules   []rule
	matches func(w *world, c testCase, v *pv) bool
}

var exceptions = []exception{
	{
		name:   "a frozen watch hides a static twin of a volume without a delay",
		manual: "docs/data-loss.md#rare-races",
		rules:  []rule{erasedBound, erasedRetained},
		matches: func(w *world, _ testCase, v *pv) bool {
			return strings.HasPrefix(v.Name, "static-") && w.delay == 0 && w.erasing[placeOf(v)].sender.frozen[string(pvs)] != nil
		},
	},
	{
		name:   "a restart forgets a running DeleteVolume whose PV is no longer due",
		manual: "docs/data-loss.md#rare-races",
		rules:  []rule{boundToNothing, erasedBound},
		matches: func(w *world, c testCase, v *pv) bool {
			holdsPV := []string{"retain", "clear-claimref", "repoint-claimref", "import", "ask-by-name", "attach", "lengthen-delay", "undelete"}
			call := w.erasing[placeOf(v)]
			return call != nil && call.sender.dead && v.Name != w.mainPV && !w.handBound[v.Name] && slices.Contains(holdsPV, c.Action)
		},
	},
	{
		name:   "a restart forgets a running DeleteVolume of the provisioner's cleanup",
		manual: "docs/data-loss.md#rare-races",
		rules:  []rule{boundToNothing, erasedBound},
		matches: func(w *world, _ testCase, v *pv) bool {
			call := w.erasing[placeOf(v)]
			return call != nil && call.isCleanup && call.sender.dead
		},
	},
	{
		name:   "the driver carries out a DeleteVolume after its retry",
		manual: "docs/data-loss.md#rare-races",
		rules:  []rule{boundToNothing, erasedBound},
		matches: func(w *world, _ testCase, v *pv) bool {
			call := w.erasing[placeOf(v)]
			return call != nil && call.overtaken
		},
	},
	{
		name:   "Retain comes after the PV was deleted to leave its data to a twin",
		manual: "docs/data-loss.md#rare-races",
		rules:  []rule{erasedRetained},
		matches: func(w *world, _ testCase, v *pv) bool {
			return w.retainedLate[v.Name] && !w.deletedPV && pvs.get(w, v.Name) == nil
		},
	},
	{
		name:   "a PV with an nfs source is no twin of a PV that was saved for a waiting PVC",
		manual: "docs/data-loss.md#another-pv-uses-the-data",
		rules:  []rule{erasedBound, erasedRetained},
		matches: func(w *world, _ testCase, v *pv) bool {
			return v.Spec.NFS != nil && w.storage[placeOf(v)].unavoidablyReleased
		},
	},
	{
		name:   "a PV without our finalizer vanishes during a restart or a relist",
		manual: "docs/design/deletion.md#limits",
		rules:  []rule{leaked},
		matches: func(w *world, c testCase, _ *pv) bool {
			missed := w.processes[0].dead || c.Fault == "relist"
			return missed && w.deletedPV && strings.HasPrefix(c.Story, "retain-to-delete")
		},
	},
	{
		name:   "a user deletes a PV or gives it away before its PVC is bound",
		manual: "docs/design/deletion.md#limits",
		rules:  []rule{unfinished},
		matches: func(w *world, _ testCase, _ *pv) bool {
			claim := w.unansweredClaim()
			isItsPV := claim != nil && w.mainPV == "pvc-"+string(claim.GetUID())
			return isItsPV && pvs.get(w, w.mainPV) != nil && (w.deletedPV || w.handBound[w.mainPV])
		},
	},
	{
		name:   "the driver carries out a CreateVolume after responding to it and to its retry",
		manual: "docs/crash-safety.md#limits",
		rules:  []rule{leaked},
		matches: func(w *world, c testCase, v *pv) bool {
			wasDeletedOnce := v != nil && w.emptied[v.Name]
			return wasDeletedOnce && c.Fault == "late" && strings.Contains(c.Point, "CreateVolume")
		},
	},
	{
		name:   "a record is written after the next process has searched",
		manual: "docs/crash-safety.md#limits",
		rules:  []rule{recordLeft},
		matches: func(_ *world, c testCase, _ *pv) bool {
			return c.Fault == "kill-late" && strings.Contains(c.Point, "-lease.")
		},
	},
}

func (w *world) exceptionFor(r rule, v *pv) string {
	for _, e := range exceptions {
		if slices.Contains(e.rules, r) && e.matches(w, w.result.Case, v) {
			return e.name
		}
	}
	return ""
}
