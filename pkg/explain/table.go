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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// statuses are the results as the status of a Kubernetes condition.
var statuses = map[Result]string{
	CheckPassed: "True", CheckFailed: "False", CheckNotReached: "-", CheckUnknown: "Unknown",
}

// WriteTable implements query.Answer.
func (j reportJSON) WriteTable(p *query.Page, wide bool) {
	p.Textf("%s", j.Summary)
	isDetailed := wide || j.Status != StatusIdle
	if f := j.LastFailure; f != nil && isDetailed && !j.hidesFailure {
		line := fmt.Sprintf("Last failure (%s, last %s ago): %s",
			query.Count(int(f.Count), "time", "times"), duration.HumanDuration(j.now.Sub(f.Last)), f.Reason)
		if !strings.Contains(j.StatusCause, f.Message) {
			line += ": " + f.Message
		}
		p.Textf("%s", line)
	}
	if isDetailed {
		j.writeChecks(p, wide)
	}
	notes := j.told
	if wide {
		j.writeDetails(p)
		notes = j.Notes
	}
	if len(notes) > 0 {
		p.Blank()
		p.Textf("Notes")
	}
	for _, note := range notes {
		p.Labeled("  ", note)
	}
	if j.Undelete != "" {
		p.Blank()
		p.Textf("To get the data back, run:")
		p.Linef("  %s", p.Command(j.Undelete))
	}
}

// writeDetails prints the call and the PersistentVolume.
func (j reportJSON) writeDetails(p *query.Page) {
	if j.Call != nil {
		writeCall(p, j.Call)
	}
	if j.PersistentVolume == nil {
		return
	}
	p.Blank()
	p.Textf("PersistentVolume %s", j.PersistentVolume.Name)
	for _, use := range slices.Sorted(maps.Keys(j.PersistentVolume.Secrets)) {
		p.Linef("  %s secret %s", use, secretName(j.PersistentVolume.Secrets[use]))
	}
}

// writeChecks prints the checks as conditions; unless wide only those that add to the summary. A condition that is not
// met shows its cause: its name would read as a statement.
func (j reportJSON) writeChecks(p *query.Page, wide bool) {
	var rows [][]string
	met := 0
	for _, check := range j.Checks {
		if check.Result == CheckPassed {
			met++
		}
		if wide || j.isNews(check) {
			rows = append(rows, []string{check.Type, statuses[check.Result], query.OneLine(cmp.Or(check.Cause, check.Name))})
		}
	}
	if len(rows) > 0 {
		p.Blank()
	}
	p.Table("", []string{"CONDITION", "STATUS", "MESSAGE"}, rows)
	if !wide && j.Call != nil && j.Status != StatusBlocked {
		p.Blank()
		p.Textf("%s met. Use -o wide to see all conditions and the request.", query.Count(met, "condition is", "conditions are"))
	}
}

// isNews reports whether a check tells something that the summary does not.
func (j reportJSON) isNews(check reportCheck) bool {
	switch {
	case check.Cause == "", strings.Contains(j.StatusCause, check.Cause):
		return false
	case check.Result == CheckFailed: // the summary has the reason why a claim is not the sidecar's turn
		return check.Stage != stageEligibility || j.Answer != AnswerNothing
	}
	return j.Status == StatusUnknown || check.Stage == stageCluster && check.Type != "SecretExists"
}

func writeCall(p *query.Page, call *reportCall) {
	var request bytes.Buffer
	_ = json.Indent(&request, call.Request, "  ", "  ") // it was made of a request
	p.Blank()
	p.Lines(call.Method + "\n  " + request.String())
	if call.Secret != nil {
		p.Labeled("  ", "with the contents of secret "+secretName(call.Secret)+", which was not read")
	}
}

func secretName(ref *corev1.SecretReference) string { return ref.Namespace + "/" + ref.Name }
