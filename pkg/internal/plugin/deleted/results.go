package deleted

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// The JSON output of undelete. Its names are API; docs/reference/undelete.md explains them.

// The values of outcome.
const (
	outcomeReserved = "reserved"
	outcomeBound    = "bound"
	outcomeRetained = "retained"
	outcomeSkipped  = "skipped"
	outcomeRefused  = "refused"
	outcomeFailed   = "failed"
)

type undeleteReport struct {
	Version   int         `json:"version"`
	DryRun    bool        `json:"dryRun,omitempty"`
	Results   []*result   `json:"results"`
	Unclaimed []unclaimed `json:"unclaimed,omitempty"`
	Notes     []string    `json:"notes,omitempty"`

	now time.Time
	// namespace is that of all results; "" if there are several.
	namespace string
	// advice has the paragraphs that say what to do next.
	advice []string
}

type result struct {
	Namespace string `json:"namespace"`
	Claim     string `json:"claim,omitempty"`
	Volume    string `json:"volume,omitempty"`
	Success   bool   `json:"success"`
	Outcome   string `json:"outcome"`
	// Retained reports that the command has set Retain on a volume of this name.
	Retained bool `json:"retained,omitempty"`
	// Cause is why the command has not got further, and Doubt why the data may be gone.
	Cause      string  `json:"cause,omitempty"`
	Doubt      string  `json:"doubt,omitempty"`
	Next       string  `json:"next,omitempty"`
	Candidates []entry `json:"candidates,omitempty"`
	// Others are the volumes of deleted claims of this name that were not chosen.
	Others []entry `json:"others,omitempty"`
	// DeleteAt is the end of a countdown that the command has not stopped.
	DeleteAt time.Time `json:"deleteAt,omitzero"`
	// Created and Released let the user tell the old data from the empty leftover of an earlier rescue.
	Created  time.Time `json:"created,omitzero"`
	Released time.Time `json:"released,omitzero"`

	notes []string
	err   error
	// keepsRetain reports that the chosen volume has Retain, although its class does not ask for that.
	keepsRetain bool
	// plan is zero unless the command has done all that it can do for the volume.
	plan plan
}

// newResult describes the volume of the plan, if it has one. The outcome is failed until the caller knows better.
func (s *snapshot) newResult(p plan) *result {
	done := &result{Namespace: p.request.Namespace, Claim: p.request.Claim, Volume: p.request.PV, Outcome: outcomeFailed}
	if p.volume == nil {
		return done
	}
	done.Claim, done.Volume, done.Created = cmp.Or(p.request.Claim, p.claim.Name), p.pv.Name, waits.CreatedAt(p.pv)
	_, _, done.DeleteAt = p.deletion(s.now)
	if p.state == released {
		done.Released = p.releasedAt(s.now)
	}
	return done
}

// isUnresolved reports whether the result is a failure for which the advice has no next step.
func (r *result) isUnresolved() bool {
	return !r.Success && r.err != nil && r.Outcome != outcomeRetained
}

// lacksVolume reports whether the command has found no volume to rescue for the name.
func (r *result) lacksVolume() bool {
	if errors.Is(r.err, errNameTaken) { // The printed manifest says where the data is.
		return false
	}
	return r.Claim != "" && ((r.Volume == "" && len(r.Candidates) == 0) || errors.Is(r.err, errBound))
}

// age says when the volume was created and, if that is known, released.
func (r *result) age(now time.Time) string {
	if r.Released.IsZero() {
		return "created " + ago(r.Created, now)
	}
	return "created " + ago(r.Created, now) + ", released " + ago(r.Released, now)
}

func (r *result) conclude(err error) {
	r.Success, r.err = r.Outcome == outcomeSkipped || (err == nil && r.Doubt == ""), err
	if err != nil {
		r.Cause = err.Error()
	}
}

// describeRelated adds what the user must know about the volumes of the requested name. retained has the PersistentVolumes
// on which the command has set Retain.
func (s *snapshot) describeRelated(done *result, r request, retained sets.Set[string]) {
	var others []*volume
	for _, v := range s.related(r) {
		chosen := v.pv.Name == done.Volume
		if !chosen && v.lacksClaim() {
			others = append(others, v)
		}
		done.Retained = done.Retained || retained.Has(v.pv.Name)
		if v.gotRetain(retained) || v.mayHaveBeenRetained() {
			done.noteRetain(v, r)
		}
		if namedByUser := chosen && (r.asClaim != "" || r.Claim == v.formerName()); !namedByUser {
			done.notes = append(done.notes, v.renameNote())
		}
	}
	if len(others) > 0 {
		done.notes = append(done.notes, s.otherChoiceNote(done, r))
	}
	if several, ok := errors.AsType[severalError](done.err); ok {
		done.Candidates = s.entries(several)
	} else {
		done.Others = s.entries(others)
	}
}

// otherChoiceNote says how to get another volume if the requested claim is already back. It is "" otherwise.
func (s *snapshot) otherChoiceNote(done *result, r request) string {
	if v := s.named(done.Volume); v == nil || v.state != inUse || r.restart || r.asClaim != "" {
		return ""
	}
	return "If PVC " + done.Claim + " has the wrong data, choose one of its other volumes, and name it as pv/VOLUME."
}

// gotRetain reports whether this command has set Retain on the volume, and no later write has reverted that.
func (v *volume) gotRetain(retained sets.Set[string]) bool {
	return retained.Has(v.pv.Name) && guard.Retains(v.pv)
}

// mayHaveBeenRetained reports whether the volume has Retain although its class does not ask for that.
func (v *volume) mayHaveBeenRetained() bool {
	classRetains := v.class != nil && ptr.Deref(v.class.ReclaimPolicy, "") == corev1.PersistentVolumeReclaimRetain
	return guard.Retains(v.pv) && !classRetains && !v.ignoresRetain()
}

// hasRetainAdvice says when to restore Delete. That is never a command, because somebody could run it too early.
const hasRetainAdvice = " has the reclaim policy Retain, which keeps its data. Restore Delete only once the new PVC is Bound to it."

// noteRetain records that a volume of the requested name has Retain. The report has one note for all chosen volumes.
func (r *result) noteRetain(v *volume, asked request) {
	switch {
	case asked.repairs(v):
		r.notes = append(r.notes, "A repaired PersistentVolume keeps the reclaim policy Retain. If it had Delete, set its "+
			"spec.persistentVolumeReclaimPolicy to that only once the repair has succeeded. Deleting the PVC then erases the data.")
	case v.pv.Name == r.Volume:
		r.keepsRetain = true
	case v.heldBy != nil:
		r.notes = append(r.notes, "Volume "+v.pv.Name+hasRetainAdvice)
	}
}

// retainNote says which of the chosen volumes keep Retain. It is "" if none does.
func (r undeleteReport) retainNote() string {
	var names []string
	severalNamespaces := r.spansNamespaces()
	for _, done := range r.Results {
		if done.keepsRetain {
			names = appendNew(names, done.name(severalNamespaces))
		}
	}
	switch len(names) {
	case 0:
		return ""
	case 1:
		return "The volume of " + names[0] + hasRetainAdvice
	}
	return "The volumes of " + strings.Join(names, ", ") +
		" have the reclaim policy Retain, which keeps their data. Restore Delete on each only once its new PVC is Bound to it."
}

func (r undeleteReport) spansNamespaces() bool {
	return slices.ContainsFunc(r.Results, func(done *result) bool { return done.Namespace != r.Results[0].Namespace })
}

// renameNote says where a volume is that --as-claim has renamed. It is "" for any other.
func (v *volume) renameNote() string {
	switch former := v.formerName(); {
	case former == "":
		return ""
	case v.state == inUse:
		return fmt.Sprintf("Volume %s once belonged to PVC %s, and is now bound to PVC %s.", v.pv.Name, former, v.claim.Name)
	default:
		return fmt.Sprintf("Volume %[1]s belonged to PVC %[2]s, and then to PVC %[3]s. To give it back to %[2]s, undelete pv/%[1]s with --as-claim=%[2]s.",
			v.pv.Name, former, v.claim.Name)
	}
}

// err returns an error unless all volumes are safe and reserved or bound.
func (r undeleteReport) err() error {
	var failed []string
	for _, done := range r.Results {
		if !done.Success {
			failed = appendNew(failed, done.name(true))
		}
	}
	if len(failed) == 0 {
		return nil
	}
	return errors.New("not finished for " + waits.Enumerate(failed, ", "))
}

// WriteTable implements query.Answer.
func (r undeleteReport) WriteTable(p *query.Page, _ bool) {
	if r.DryRun {
		p.Textf("This is a dry run: nothing changes, and no data is protected. A real run would report:")
	}
	severalNamespaces := r.spansNamespaces()
	for _, done := range r.Results {
		p.Textf("%s: %s.", done.name(severalNamespaces), done.summary())
		if !done.DeleteAt.IsZero() {
			p.Linef("  The volume will be erased at %s.", timeCell(done.DeleteAt))
		}
		if !done.Created.IsZero() {
			p.Labeled("  Volume: ", done.Volume+", "+done.age(r.now))
		}
		if len(done.Others) > 0 {
			p.Linef("  Other volumes of this name:")
		}
		rows := [][]string{{"VOLUME", "AGE", "ERASED IN", "STATE"}}
		for _, e := range slices.Concat(done.Candidates, done.Others) {
			rows = append(rows, []string{e.Volume, duration.HumanDuration(r.now.Sub(e.Created)), e.erasedIn, e.state})
		}
		if len(rows) > 1 {
			writeUnwrapped(p, "  ", rows)
		}
	}
	writeUnclaimed(p, r.Unclaimed, r.now, r.namespace, r.onlyClaimWithoutVolume())
	for _, paragraph := range r.advice {
		p.Textf("%s", paragraph)
	}
	writeParagraphs(p, r.Notes)
}

// onlyClaimWithoutVolume returns "" unless exactly one name that the user has typed lacks a volume.
func (r undeleteReport) onlyClaimWithoutVolume() string {
	if lacking := filter(r.Results, func(done *result) bool { return done.lacksVolume() && !done.Success }); len(lacking) == 1 {
		return lacking[0].Claim
	}
	return ""
}

func (r *result) name(withNamespace bool) string {
	if withNamespace && r.Claim != "" {
		return r.Namespace + "/" + r.Claim
	}
	return cmp.Or(r.Claim, "pv/"+r.Volume)
}

func (r *result) summary() string {
	switch {
	case r.Doubt != "":
		return "reserved, but the data may be gone: " + strings.Join(appendNew(nil, r.Doubt, r.Cause), "; ")
	case r.Outcome == outcomeRetained:
		return "the data is safe, but " + r.Cause
	case r.Outcome == outcomeReserved && r.Cause != "":
		return "reserved, but " + r.Cause
	case r.Cause != "":
		return r.Outcome + ": " + r.Cause
	case r.Outcome == outcomeBound:
		return "the data is safe, and bound to this PVC"
	case r.plan.situation == claimRecreated:
		return "the old data is safe, but not in use yet"
	}
	return "the data is safe, and reserved for the next PVC of this name"
}

// appendNew appends the texts that are neither empty nor there already.
func appendNew(to []string, texts ...string) []string {
	for _, text := range texts {
		if text != "" && !slices.Contains(to, text) {
			to = append(to, text)
		}
	}
	return to
}

func writeParagraphs(p *query.Page, paragraphs []string) {
	for _, text := range paragraphs {
		p.Blank()
		p.Textf("%s", text)
	}
}
