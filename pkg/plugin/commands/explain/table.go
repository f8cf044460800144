package explain

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// This file prints the report about one object as text, which is the default output. With -o wide,
// it includes all checks, all notes and the CSI request.

// conditionStatuses has the result of a check as the status of a Kubernetes condition.
var conditionStatuses = map[Result]string{
	CheckPassed:     "True",
	CheckFailed:     "False",
	CheckNotReached: "-",
	CheckUnknown:    "Unknown",
}

// WriteTable implements query.Answer.
func (r reportJSON) WriteTable(page *query.Page, wide bool) {
	page.Textf("%s", r.Summary)
	if wide || r.Status != StatusIdle {
		r.writeLastFailure(page)
		r.writeChecks(page, wide)
	}

	if wide {
		r.writeCall(page)
		r.writePersistentVolume(page)
		writeNotes(page, r.Notes)
	} else {
		writeNotes(page, r.shortNotes)
	}

	if r.Undelete != "" {
		page.Blank()
		page.Textf("To get the data back, run:")
		page.Linef("  %s", page.Command(r.Undelete))
	}
}

// writeLastFailure prints the newest failure, if there is one to show.
func (r reportJSON) writeLastFailure(page *query.Page) {
	failure := r.LastFailure
	if failure == nil || r.hidesLastFailure {
		return
	}

	count := query.Count(int(failure.Count), "time", "times")
	age := duration.HumanDuration(r.now.Sub(failure.Last))
	line := fmt.Sprintf("Last failure (%s, last %s ago): %s", count, age, failure.Reason)

	isMessageInSummary := strings.Contains(r.StatusCause, failure.Message)
	if !isMessageInSummary {
		line += ": " + failure.Message
	}
	page.Textf("%s", line)
}

// writeChecks prints the checks as a table of conditions. Unless wide is set, it prints only those
// that add to the summary.
func (r reportJSON) writeChecks(page *query.Page, wide bool) {
	var rows [][]string
	passed := 0
	for _, check := range r.Checks {
		if check.Result == CheckPassed {
			passed++
		}
		if wide || r.addsToSummary(check) {
			// A condition that is not met shows its cause, because its name would read as a true
			// statement.
			message := cmp.Or(check.Cause, check.Name)
			rows = append(rows, []string{check.Type, conditionStatuses[check.Result], query.OneLine(message)})
		}
	}

	if len(rows) > 0 {
		page.Blank()
		page.Table("", []string{"CONDITION", "STATUS", "MESSAGE"}, rows)
	}
	if !wide && r.Call != nil && r.Status != StatusBlocked {
		page.Blank()
		page.Textf("%s met. Use -o wide to see all conditions and the request.",
			query.Count(passed, "condition is", "conditions are"))
	}
}

// addsToSummary reports whether a check tells the user something that the summary does not.
func (r reportJSON) addsToSummary(check reportCheck) bool {
	if check.Cause == "" || strings.Contains(r.StatusCause, check.Cause) {
		return false
	}

	if check.Result == CheckFailed {
		// If the sidecar has nothing to do for the object, the summary already says why.
		isNotEligible := check.Stage == stageEligibility && r.Answer == AnswerNothing
		return !isNotEligible
	}

	// The result of the check is unknown.
	if r.Status == StatusUnknown {
		return true
	}
	return check.Stage == stageCluster && check.Type != "SecretExists"
}

// writeCall prints the CSI request, if one is planned.
func (r reportJSON) writeCall(page *query.Page) {
	call := r.Call
	if call == nil {
		return
	}

	// Indent cannot fail, because its input was produced by marshaling a request.
	var request bytes.Buffer
	_ = json.Indent(&request, call.Request, "  ", "  ")

	page.Blank()
	page.Lines(call.Method + "\n  " + request.String())
	if call.Secret != nil {
		page.Labeled("  ", "with the contents of secret "+secretName(call.Secret)+", which was not read")
	}
}

// writePersistentVolume prints the PersistentVolume that would be created, if any.
func (r reportJSON) writePersistentVolume(page *query.Page) {
	pv := r.PersistentVolume
	if pv == nil {
		return
	}

	page.Blank()
	page.Textf("PersistentVolume %s", pv.Name)
	for _, use := range slices.Sorted(maps.Keys(pv.Secrets)) {
		page.Linef("  %s secret %s", use, secretName(pv.Secrets[use]))
	}
}

// writeNotes prints the notes under a heading, and nothing if there are none.
func writeNotes(page *query.Page, notes []string) {
	if len(notes) == 0 {
		return
	}

	page.Blank()
	page.Textf("Notes")
	for _, note := range notes {
		page.Labeled("  ", note)
	}
}

func secretName(ref *corev1.SecretReference) string {
	return ref.Namespace + "/" + ref.Name
}
