package deleted

import (
	"errors"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// undeleteReport is the output of undelete. Its JSON names are API, and docs/reference/undelete.md
// explains them.
type undeleteReport struct {
	Version   int               `json:"version"`
	DryRun    bool              `json:"dryRun,omitempty"`
	Results   []*result         `json:"results"`
	Unclaimed []unclaimedVolume `json:"unclaimed,omitempty"`
	Notes     []string          `json:"notes,omitempty"`
	// Next is all advice. It is set only if a result has just its own part of it.
	Next string `json:"next,omitempty"`

	// now is the time from which the table counts ages.
	now time.Time
	// namespace is the namespace of all results, or "" if there are several.
	namespace string
	// advice has the paragraphs that say what to do next.
	advice []string
}

// newReport returns the report of the results, which still lacks its advice.
func (u *undeleter) newReport(flags request, results []*result) undeleteReport {
	report := undeleteReport{
		Version:   query.ReportVersion,
		DryRun:    u.dryRun != dryRunNone,
		Results:   results,
		now:       u.now,
		namespace: u.namespace,
	}
	notes := []string{report.retainNote()}
	for _, res := range results {
		res.CheckFiles = res.hasProtected() && res.Doubt == "" && !res.isIntact
		notes = append(notes, res.notes...)
	}
	report.Notes = distinct(notes)

	// Data that wasn't found may be on a PV without a claimRef, unless this is the wrong cluster,
	// as a claim with another UID than the one in the command suggests.
	mayMissData := flags.all || slices.ContainsFunc(results, (*result).lacksVolume)
	isForOtherCluster := slices.ContainsFunc(results, func(res *result) bool { return errors.Is(res.err, errOtherUID) })
	if mayMissData && !isForOtherCluster {
		report.Unclaimed = u.unclaimedVolumes()
	}
	return report
}

// addAdvice adds the advice and the notes for the adviser's namespace, and fills in the Cause or
// Next of its results. It must be called only once for each adviser.
func (r *undeleteReport) addAdvice(a adviser, advice []string) {
	r.advice = appendNew(r.advice, advice...)

	// The result of a claim without a volume already says if its PV is missing.
	var withoutVolume []string
	for _, res := range lists.Filter(a.results, (*result).lacksVolume) {
		withoutVolume = append(withoutVolume, res.Claim)
	}
	notes := a.overlookedClaimNotes()
	notes = append(notes, a.rescue.brokenPVNotes(a.request.Namespace, withoutVolume...)...)
	r.Notes = appendNew(notes, r.Notes...)

	next := strings.Join(advice, " ")
	for _, res := range a.results {
		if errors.Is(res.err, errNeedsOwnClaim) {
			res.Cause += ": " + a.asClaimCommand(res.Volume, res.Claim)
		} else if res.plan.volume != nil {
			res.Next = next
		}
	}
}

// retainNote says which of the chosen volumes keep Retain. It returns "" if none does.
func (r undeleteReport) retainNote() string {
	var names []string
	nameOf := r.resultNamer()
	for _, res := range r.Results {
		if res.keepsRetain {
			names = append(names, nameOf(res))
		}
	}

	switch names = distinct(names); len(names) {
	case 0:
		return ""
	case 1:
		return "The volume of " + names[0] + hasRetainAdvice
	}
	return "The volumes of " + strings.Join(names, ", ") + " have the reclaim policy Retain, which keeps their data. " +
		"Restore Delete on each only once its new PVC is Bound to it."
}

// resultNamer returns the function that names a result in the output. The names include the
// namespace only if the results are in several.
func (r undeleteReport) resultNamer() func(*result) string {
	for _, res := range r.Results {
		if res.Namespace != r.Results[0].Namespace {
			return (*result).qualifiedName
		}
	}
	return (*result).name
}

// err returns an error unless all volumes are protected, and reserved or bound.
func (r undeleteReport) err() error {
	var failed []string
	for _, res := range r.Results {
		if !res.Success {
			failed = append(failed, res.qualifiedName())
		}
	}
	if len(failed) == 0 {
		return nil
	}
	return errors.New("not finished for " + waits.Enumerate(distinct(failed), ", "))
}

// WriteTable implements query.Answer.
func (r undeleteReport) WriteTable(page *query.Page, _ bool) {
	if r.DryRun {
		page.Textf("This is a dry run: nothing changes, and no data is protected. A real run would report:")
	}
	nameOf := r.resultNamer()
	for _, res := range r.Results {
		page.Textf("%s: %s.", nameOf(res), res.summary())
		r.writeDetails(page, res)
	}

	writeUnclaimed(page, r.Unclaimed, r.now, r.namespace, r.onlyClaimWithoutVolume())
	for _, paragraph := range r.advice {
		page.Textf("%s", paragraph)
	}
	writeParagraphs(page, r.Notes)
}

// writeDetails adds the indented lines below the summary of a result.
func (r undeleteReport) writeDetails(page *query.Page, res *result) {
	if res.CheckFiles {
		page.Linef("  %s", checkFilesAdvice)
	}
	if !res.DeleteAt.IsZero() {
		page.Linef("  The volume will be erased at %s.", timeCell(res.DeleteAt))
	}
	if !res.Created.IsZero() {
		page.Labeled("  Volume: ", res.Volume+", "+res.age(r.now))
	}

	volumes := slices.Concat(res.Candidates, res.Others)
	if len(volumes) == 0 {
		return
	}
	if len(res.Others) > 0 {
		page.Linef("  Other volumes of this name:")
	}
	rows := [][]string{{"VOLUME", "AGE", "ERASED IN", "STATE"}}
	for _, e := range volumes {
		rows = append(rows, []string{e.Volume, duration.HumanDuration(r.now.Sub(e.Created)), e.erasedIn, e.state})
	}
	writeUnwrapped(page, "  ", rows)
}

// onlyClaimWithoutVolume returns the name of the claim that has failed for lack of a volume. It
// returns "" unless there is exactly one.
func (r undeleteReport) onlyClaimWithoutVolume() string {
	lacking := lists.Filter(r.Results, func(res *result) bool { return res.lacksVolume() && !res.Success })
	if len(lacking) != 1 {
		return ""
	}
	return lacking[0].Claim
}
