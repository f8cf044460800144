package sweep

import (
	"fmt"
	"slices"
	"strings"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"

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
	// No PVC is bound to a volume that is gone or is being deleted.
	boundToNothing rule = "bound to a deleted volume"
	// Every volume that is left has a PV or a report.
	leaked rule = "leaked without a report"
	// Every PVC gets a volume or a Warning, and every operation and deletion ends.
	unfinished rule = "never finished"
	recordLeft rule = "left the record of an operation"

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

// useVolume is the application of a PVC that becomes Bound: it writes one file.
func (w *world) useVolume(v *pv, c *pvc) {
	place := placeOf(v)
	stored := w.storage[place]
	if stored != nil {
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

func (w *world) checkLeaks() {
	w.await(func() bool { return len(w.leaks()) == 0 })
	for _, place := range w.leaks() {
		w.violate(leaked, w.lastPV[place], place)
	}
}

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
func (w *world) expectToEnd(pending func() fakeapi.Object) {
	if !w.await(func() bool { return pending() == nil }) {
		broken := unfinished
		if _, isRecord := pending().(*coordinationv1.Lease); isRecord {
			broken = recordLeft
		}
		w.violate(broken, nil, describe(pending()))
	}
}

func (w *world) unansweredClaim() fakeapi.Object {
	for _, c := range pvcs.all(w) {
		warns := func(e *corev1.Event) bool { return e.InvolvedObject.UID == c.UID && e.Type == corev1.EventTypeWarning }
		if isWaiting(c) && events.find(w, warns) == nil {
			return c
		}
	}
	return nil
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
