package explain

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// statuses are the results as the status of a Kubernetes condition.
var statuses = map[Result]string{
	CheckPassed: "True", CheckFailed: "False", CheckNotReached: "-", CheckUnknown: "Unknown",
}

// WriteTable implements query.Answer.
func (j reportJSON) WriteTable(w io.Writer, wide bool) {
	query.WriteWrapped(w, "", j.Summary)
	if f := j.LastFailure; f != nil && (wide || j.Status != StatusIdle) {
		line := fmt.Sprintf("Last failure (%s, last %s ago): %s",
			query.Count(int(f.Count), "time", "times"), duration.HumanDuration(time.Since(f.Last)), f.Reason)
		if !strings.Contains(j.StatusCause, f.Message) {
			line += ": " + f.Message
		}
		query.WriteWrapped(w, "", line)
	}
	if wide || j.Status != StatusIdle {
		j.writeChecks(w, wide)
	}
	notes := j.told
	if wide {
		j.writeDetails(w)
		notes = j.Notes
	}
	if len(notes) > 0 {
		fmt.Fprintln(w, "\nNotes")
	}
	for _, note := range notes {
		query.WriteWrapped(w, "  ", note)
	}
	fmt.Fprint(w, j.undo)
}

// writeDetails prints the call and the PersistentVolume.
func (j reportJSON) writeDetails(w io.Writer) {
	if j.Call != nil {
		writeCall(w, j.Call)
	}
	if j.PersistentVolume == nil {
		return
	}
	fmt.Fprintf(w, "\nPersistentVolume %s\n", j.PersistentVolume.Name)
	for _, use := range slices.Sorted(maps.Keys(j.PersistentVolume.Secrets)) {
		fmt.Fprintf(w, "  %s secret %s\n", use, secretName(j.PersistentVolume.Secrets[use]))
	}
}

// writeChecks prints the checks as conditions; unless wide only those that add to the summary. A condition that is not
// met shows its cause: its name would read as a statement.
func (j reportJSON) writeChecks(w io.Writer, wide bool) {
	met, header := 0, "\nCONDITION\tSTATUS\tMESSAGE\n"
	for _, check := range j.Checks {
		if check.Result == CheckPassed {
			met++
		}
		if wide || j.isNews(check) {
			message := strings.Join(strings.Fields(cmp.Or(check.Cause, check.Name)), " ")
			fmt.Fprintf(w, "%s%s\t%s\t%s\n", header, check.Type, statuses[check.Result], message)
			header = ""
		}
	}
	if !wide && j.Call != nil && j.Status != StatusBlocked {
		fmt.Fprintf(w, "\n%s met; -o wide shows all, and the request.\n", query.Count(met, "condition is", "conditions are"))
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

func writeCall(w io.Writer, call *reportCall) {
	var request bytes.Buffer
	_ = json.Indent(&request, call.Request, "  ", "  ") // it was made of a request
	fmt.Fprintf(w, "\n%s\n  %s\n", call.Method, request.String())
	if call.Secret != nil {
		fmt.Fprintf(w, "  with the contents of secret %s, which was not read\n", secretName(call.Secret))
	}
}

func secretName(ref *corev1.SecretReference) string { return ref.Namespace + "/" + ref.Name }
