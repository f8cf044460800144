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

var protectionsOfStaticPV = []rule{erasedBound, erasedRetained, erasedOffered, erasedNamed}

var exceptions = []exception{
	{
		name:   "external-provisioner sees a PV that is released, or gets Delete again, before it has the shield",
		manual: "docs/data-loss.md#a-delete-delay-doesnt-apply",
		rules:  []rule{erasedDelayed},
		matches: func(w *world, _ testCase, v *pv) bool {
			call := w.erasing[placeOf(v)]
			return call.isDueUnderRival && call.rivalsPV.UID == v.UID
		},
	},
	{
		name:   "external-provisioner sees a PV whose deletion has begun before a new delay has shielded it",
		manual: "docs/data-loss.md#a-delete-delay-doesnt-apply",
		rules:  []rule{erasedDelayed},
		matches: func(w *world, _ testCase, v *pv) bool {
			call := w.erasing[placeOf(v)]
			return call.rivalsPV != nil && call.rivalsPV.UID == v.UID && hasDeletionBegun(call.rivalsPV)
		},
	},
	{
		name:   "external-provisioner erases data that another deleted volume shares",
		manual: "docs/data-loss.md#a-delete-delay-doesnt-apply",
		rules:  []rule{erasedShielded, erasedDelayed, erasedBound, erasedRetained},
		matches: func(w *world, _ testCase, v *pv) bool {
			call := w.erasing[placeOf(v)]
			return call.rivalsPV != nil && call.rivalsPV.UID != v.UID
		},
	},
	{
		name:    "external-provisioner sends DeleteVolume at the release, while the sidecar writes the proof",
		manual:  "docs/design/shield.md#limits",
		rules:   []rule{falseProof},
		matches: func(w *world, _ testCase, v *pv) bool { return w.firstCall[v.UID].isDueUnderRival },
	},
	{
		name:   "a frozen watch hides a static twin of a volume without a delay",
		manual: "docs/data-loss.md#rare-races",
		rules:  protectionsOfStaticPV,
		matches: func(w *world, _ testCase, v *pv) bool {
			wasHidden := w.createdAt[v.UID] > w.erasing[placeOf(v)].known.otherPVs
			return strings.HasPrefix(v.Name, "static-") && w.delay == 0 && wasHidden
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
		name:   "a PVC or an attachment refers to a PV that was deleted to leave its data to a twin",
		manual: "docs/data-loss.md#rare-races",
		rules:  []rule{erasedOffered, erasedNamed, erasedAttached},
		matches: func(w *world, _ testCase, v *pv) bool {
			known, wasDeleted := w.knownAtDeletion[v.Name]
			cameLater := !slices.ContainsFunc(w.protectionsBy(v, known), protection.isKnowable)
			return wasDeleted && cameLater && w.story.parameters != nil
		},
	},
	{
		name:   "a PV with an nfs source that isn't Bound doesn't protect a reused directory without a delay",
		manual: "docs/data-loss.md#another-pv-uses-the-data",
		rules:  protectionsOfStaticPV,
		matches: func(w *world, _ testCase, v *pv) bool {
			boundAt := w.boundSince[v.Name]
			wasNotBound := boundAt == 0 || boundAt > w.erasing[placeOf(v)].known.otherPVs
			return v.Spec.NFS != nil && wasNotBound && w.delay == 0 && w.story.parameters != nil && w.storage[placeOf(v)].savedForWaitingPVC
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
		rules:  []rule{unserved},
		matches: func(w *world, _ testCase, _ *pv) bool {
			claim := w.unservedClaim()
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
	{
		name:   "a restart comes between a class's recreation and the deletion of its objects",
		manual: "docs/topology-and-capacity.md#storage-capacity",
		rules:  []rule{capacityOfOldClass},
		matches: func(w *world, _ testCase, _ *pv) bool {
			return !slices.ContainsFunc(w.published(), func(o *capacity) bool {
				return w.isMisspelled(o.StorageClassName) && !w.wasRestartedTooSoon(o)
			})
		},
	},
	{
		name:   "a call for a replaced class fails, which looks like a wrong server",
		manual: "docs/topology-and-capacity.md#storage-capacity",
		rules:  []rule{capacityGap},
		matches: func(w *world, _ testCase, _ *pv) bool {
			return w.gap.class == className && w.failedSinceReplacement[w.wantedSegments()[w.gap.segment]]
		},
	},
	{
		name:   "a sidecar starts while a class is being replaced, and its watch of classes stalls",
		manual: "docs/topology-and-capacity.md#storage-capacity",
		rules:  []rule{capacityGap},
		matches: func(w *world, _ testCase, _ *pv) bool {
			listedWithoutClass := w.struck != nil && w.struck.started.Equal(w.classReplaced)
			return listedWithoutClass && w.gap.class == className && w.struck.stalls[string(classes)].lasts()
		},
	},
	{
		name:   "a relist skips the whole life of a capacity object",
		manual: "docs/topology-and-capacity.md#storage-capacity",
		rules:  []rule{capacityMissing},
		matches: func(w *world, _ testCase, _ *pv) bool {
			return !slices.ContainsFunc(w.missingPairs(), func(p pair) bool { return !w.skipped[p] })
		},
	},
	{
		name:    "an update of capacity takes effect after the sidecar has given up on it",
		manual:  "docs/topology-and-capacity.md#storage-capacity",
		rules:   []rule{capacityOutdated},
		matches: func(w *world, _ testCase, _ *pv) bool { return w.hasUnpolledLateWrite() },
	},
	{
		name:   "a copy begins while its source's finalizer is being removed, or an old cache hides it",
		manual: "docs/volumes.md#clones-and-restores",
		rules:  []rule{sourceReleased},
		matches: func(w *world, _ testCase, _ *pv) bool {
			job := w.copyWithoutSource()
			removal := w.finalizerRemovals[job.source]
			return removal.known < w.createdAt[job.claim] && w.createdAt[job.claim] < removal.done
		},
	},
}

// rarePairs are always played, because the sample of pairs could miss the few cases of their exception.
var rarePairs = []testCase{
	{"capacity-zones", "before-create-capacity.1", "relist", "replace-owner"},
	{"capacity-rolling-update", "before-list-pvc.1", "freeze-classes", "replace-class"},
}

// wasRestartedTooSoon reports whether the sidecar that publishes the object has ended within seconds
// of the first refusal of a replaced class, or before that.
func (w *world) wasRestartedTooSoon(object *capacity) (hasSuccessor bool) {
	for _, p := range w.processes {
		if w.story.onNodes && p.pod != object.NodeTopology.MatchLabels[topologyKey] {
			continue
		}
		if !p.firstPoll.Before(w.classReplaced) {
			hasSuccessor = true
		} else if len(p.refusals) > 0 && p.refusals[len(p.refusals)-1].Sub(p.refusals[0]) > pause {
			return false
		}
	}
	return hasSuccessor
}

func (w *world) exceptionFor(r rule, v *pv) string {
	for _, e := range exceptions {
		if slices.Contains(e.rules, r) && e.matches(w, w.result.Case, v) {
			return e.name
		}
	}
	return ""
}
