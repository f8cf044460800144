package sweep

import (
	"fmt"
	"slices"
	"strings"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	binder "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// rule names a way in which a case can fail.
type rule string

const (
	// No protected file is erased.
	erasedBound    rule = "erased while Bound"
	erasedRetained rule = "erased despite Retain"
	erasedDelayed  rule = "erased during a delay"
	erasedRescued  rule = "erased despite undelete"
	erasedOlder    rule = "erased older files"
	erasedAttached rule = "erased while attached"
	erasedNamed    rule = "erased while a PVC names it"
	erasedOffered  rule = "erased although its claimRef was changed"
	erasedSource   rule = "erased while it is copied"
	// A PV stays while an attachment or a PVC refers to it, because its twin would then erase the files.
	removedInUse rule = "removed a PV that protects files"
	// A PVC that is recreated in time gets its files. After a user's action, a Warning that says why not is enough.
	notRebound rule = "got an empty volume instead of its own"
	// No PVC is bound to a volume that is gone or is being deleted.
	boundToNothing rule = "bound to a deleted volume"
	// A PVC gets what it has asked for: an empty volume, a finished copy, or its own earlier files.
	wrongContent rule = "bound to a volume with the wrong content"
	// Every volume that is left has a PV or a report.
	leaked rule = "leaked without a report"
	// Unless a user acts, no report excuses an empty volume that was only ever meant for one PVC.
	orphanKept rule = "reported an orphan instead of deleting it"
	// Every PVC that can be served is Bound, any other has a Warning, and every operation and deletion ends.
	unserved   rule = "never served"
	unfinished rule = "never finished"
	recordLeft rule = "left the record of an operation"
	// Every call has the Secret of its class.
	withoutSecret rule = "called the driver without the Secret"
	// A sidecar without work sends only its polls.
	restless rule = "never came to rest"

	crashed rule = "hung or crashed"
)

type violation struct {
	Rule   rule
	Detail string
	// Exception is the name of the documented limit that explains it, if any.
	Exception string
}

// violate records a broken rule. v is the PV concerned, and may be nil.
func (w *world) violate(r rule, v *pv, detail string) {
	found := violation{Rule: r, Detail: detail, Exception: w.exceptionFor(r, v)}
	if !slices.Contains(w.result.Violations, found) {
		w.logf("!!! %+v", found)
		w.result.Violations = append(w.result.Violations, found)
	}
}

func (w *world) loseUnavoidably(r rule) {
	w.logf("!!! Unavoidable: %s", r)
	w.result.Unavoidable = true
}

// checkErasure is called when the driver begins and ends a deletion. known is from when the call was sent.
func (w *world) checkErasure(place string, known knowledge) {
	stored := w.storage[place]
	if stored == nil || len(stored.files) == 0 {
		return
	}
	for _, p := range w.protections(place, known) {
		if p.unknowable {
			w.loseUnavoidably(p.rule)
		} else {
			w.violate(p.rule, p.pv, fmt.Sprintf("%s had the files %v", place, stored.files))
		}
	}
}

// checkRemoval is called around a sidecar's write to a PV. known is from when the request was sent.
func (w *world) checkRemoval(name string, known knowledge, write func()) {
	before := pvs.get(w, name)
	if before == nil {
		write()
		return
	}
	references := w.referencesTo(before, known)
	write()

	after := pvs.get(w, name)
	isMarked := after != nil && before.DeletionTimestamp == nil && after.DeletionTimestamp != nil
	if isMarked {
		w.knownAtDeletion[name] = known
	}
	_, wasMarkedBySidecar := w.knownAtDeletion[name]
	isGivenUp := isMarked || (after == nil && !wasMarkedBySidecar)

	stored := w.storage[placeOf(before)]
	protectsFiles := stored != nil && len(stored.files) > 0 && isReclaimed(before) && !w.emptied[name]
	if isGivenUp && protectsFiles && w.isLeftToErasingTwin(before) && slices.ContainsFunc(references, protection.isKnowable) {
		w.violate(removedInUse, before, describe(before))
	}
}

// isLeftToErasingTwin reports whether another PV will erase the files of this one. Without such a
// twin, or beside one with Retain, the files stay although the PV goes.
func (w *world) isLeftToErasingTwin(v *pv) bool {
	twins := slices.DeleteFunc(pvs.all(w), func(other *pv) bool { return other.Name == v.Name || placeOf(other) != placeOf(v) })
	return slices.ContainsFunc(twins, isReclaimed) && !slices.ContainsFunc(twins, isRetained)
}

// useVolume is the application of a PVC that becomes Bound: it writes one file.
func (w *world) useVolume(v *pv, c *pvc) {
	place := placeOf(v)
	stored := w.storage[place]
	if stored != nil {
		w.checkContent(v, c, stored)
		stored.wasBound = true
		stored.files = append(stored.files, c.Name+"-"+string(c.UID))
	}

	switch {
	case stored != nil && w.deleting[place] == 0:
	case w.handBound[v.Name]: // The sidecar has no say in this binding, and checkErasure judges its call.
		w.loseUnavoidably(boundToNothing)
	default:
		w.violate(boundToNothing, v, "PVC "+c.Name+" got "+place)
	}
}

func (w *world) checkContent(v *pv, c *pvc, stored *volume) {
	sharesStorage := w.story.parameters != nil
	if sharesStorage || w.handBound[v.Name] {
		return
	}

	own := c.Name + "-"
	if !w.story.rebinds {
		own += string(c.UID)
	}
	isImported := w.handBound["static-importer"]
	if !isImported && slices.ContainsFunc(stored.files, func(file string) bool { return !strings.HasPrefix(file, own) }) {
		w.violate(wrongContent, v, fmt.Sprintf("PVC %s got the files %v", c.Name, stored.files))
	}

	isCopied := slices.ContainsFunc(w.copies, func(job *copyJob) bool { return job.claim == c.UID && !job.isRunning })
	if c.Spec.DataSource != nil && !isCopied {
		w.violate(wrongContent, v, "PVC "+c.Name+" got no finished copy")
	}
}

func (w *world) checkLeaks() {
	w.await(func() bool { return len(w.leaks()) == 0 })
	for _, place := range w.leaks() {
		w.violate(leaked, w.lastPV[place], place)
	}

	if !w.hasUserAction() && w.story.parameters == nil {
		w.await(func() bool { return len(w.orphans()) == 0 })
		for _, place := range w.orphans() {
			w.violate(orphanKept, w.lastPV[place], place)
		}
	}
}

// orphans returns the empty volumes that are left, apart from the leaks.
func (w *world) orphans() (places []string) {
	for place, stored := range w.storage {
		if len(stored.files) == 0 && !slices.Contains(w.leaks(), place) {
			places = append(places, place)
		}
	}
	return places
}

// hasUserAction reports whether a user does anything beyond the story. Otherwise only the good outcome counts.
func (w *world) hasUserAction() bool { return w.result.Case.Action != none }

// leaks leaves out the volumes that users know about, because they have made or retained them.
func (w *world) leaks() (places []string) {
	for place, stored := range w.storage {
		retained := stored.retainedBy != nil
		names := append([]string{`volume \"` + place + `\"`}, stored.names...) // The log escapes quotes.
		reported := slices.ContainsFunc(names, func(name string) bool { return strings.Contains(w.reports, name) })
		if !w.hasPV(place) && !reported && !retained && !slices.Contains(stored.files, olderFile) {
			places = append(places, place)
		}
	}
	return places
}

// expectToEnd waits until pending finds no more object.
func (w *world) expectToEnd(broken rule, pending func() fakeapi.Object) {
	if !w.await(func() bool { return pending() == nil }) {
		if _, isRecord := pending().(*coordinationv1.Lease); isRecord {
			broken = recordLeft
		}
		w.violate(broken, nil, describe(pending()))
	}
}

func (w *world) unservedClaim() fakeapi.Object {
	for _, c := range pvcs.all(w) {
		if w.awaitsOwnPV(c) {
			return c
		}
		if !isWaiting(c) || classes.get(w, className) == nil { // Kubernetes itself reports a missing class.
			continue
		}
		if w.canBeServed(c) || !w.hasWarning(c, "") {
			return c
		}
	}
	return nil
}

// awaitsOwnPV reports whether a Pending PVC names a PV that is reserved for it, or that undelete has promised it.
func (w *world) awaitsOwnPV(c *pvc) bool {
	v := pvs.get(w, c.Spec.VolumeName)
	hasBeenBound := c.Status.Phase == corev1.ClaimBound || c.Status.Phase == corev1.ClaimLost
	if v == nil || hasBeenBound || c.DeletionTimestamp != nil {
		return false
	}
	isPromised := w.rescued == placeOf(v) && !w.hasUserAction()
	return isPromised || binder.IsVolumeBoundToClaim(v, c)
}

// canBeServed reports whether a PVC can get a volume without a user's help.
func (w *world) canBeServed(c *pvc) bool {
	if c.Spec.DataSource != nil {
		return w.canBeCopied(c)
	}
	if w.story.family.publishesCapacity { // The sweep has no scheduler that would select another node.
		return nodes.get(w, firstPod) != nil
	}

	// If a class rebinds, the user has to choose among several earlier volumes.
	earlier := slices.DeleteFunc(pvs.all(w), func(v *pv) bool { return v.Spec.ClaimRef == nil || v.Spec.ClaimRef.Name != c.Name })
	return !w.story.rebinds || len(earlier) < 2
}

// hasWarning reports whether an object has a Warning that contains the text.
func (w *world) hasWarning(object fakeapi.Object, text string) bool {
	return slices.ContainsFunc(events.all(w), func(e *corev1.Event) bool {
		return e.InvolvedObject.UID == object.GetUID() && e.Type == corev1.EventTypeWarning && strings.Contains(e.Message, text)
	})
}

func (w *world) checkRebinding() {
	for _, c := range pvcs.all(w) {
		earlier := w.earlierPV[c.UID]
		gotAnother := earlier != "" && !isWaiting(c) && c.Spec.VolumeName != earlier
		userIntervened := w.deletedPV || w.delay == 0 || w.handBound[earlier] || w.handBound[c.Spec.VolumeName]
		isExplained := w.hasUserAction() && w.hasWarning(c, earlier)
		if gotAnother && !userIntervened && !isExplained {
			w.violate(notRebound, nil, describe(c))
		}
	}
}

// expectRest waits, and allows the sidecars only their polls meanwhile. calls limits GetCapacity.
func (w *world) expectRest(d time.Duration, calls int) {
	w.logf("=== The sidecar should be at rest")
	clear(w.sent)
	spareLeases := len(leases.all(w))
	w.sleep(d)

	for name, count := range w.sent {
		allowed := 0
		switch {
		case name == "GetCapacity":
			allowed = calls
		case name == "delete-lease": // The Lease of a finished operation is kept for reuse for a while.
			allowed = spareLeases
		case strings.HasPrefix(name, "list-"): // Two sidecars check their caches, and look for abandoned finalizers.
			allowed = 2 * (1 + int(d/time.Minute))
		}
		if count > allowed {
			w.violate(restless, nil, fmt.Sprintf("%d times %s in %s", count, name, d))
		}
	}
}

func (w *world) unfinishedWork() fakeapi.Object {
	if left := pvcs.all(w); len(left) > 0 {
		return left[0]
	}
	for _, v := range pvs.all(w) {
		// A user has offered such a volume to the next PVC, so its twins rightly wait too.
		offers := func(twin *pv) bool { return placeOf(twin) == placeOf(v) && twin.Status.Phase == corev1.VolumeAvailable }
		isDue := isReclaimed(v) && pvs.find(w, offers) == nil
		if isDue || v.DeletionTimestamp != nil {
			return v
		}
	}
	for _, lease := range leases.all(w) {
		if lease.Name != leaderLease && len(lease.Annotations) > 0 {
			return lease
		}
	}
	return nil
}
