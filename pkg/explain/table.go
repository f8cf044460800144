package explain

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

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
		line := fmt.Sprintf("Last failure (%d times, last %s ago): %s",
			f.Count, duration.HumanDuration(time.Since(f.Last)), f.Reason)
		if f.Message != j.StatusCause {
			line += ": " + f.Message
		}
		query.WriteWrapped(w, "", line)
	}
	if j.Status == StatusIdle && !wide {
		return
	}
	j.writeChecks(w, wide)
	if wide {
		j.writeDetails(w)
	}
	if len(j.Notes) > 0 && (wide || j.Answer != AnswerCreate) {
		fmt.Fprintln(w, "\nNotes")
		for _, note := range j.Notes {
			query.WriteWrapped(w, "  ", note)
		}
	}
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
		fmt.Fprintf(w, "  %s secret %s\n", use, j.PersistentVolume.Secrets[use])
	}
}

// writeChecks prints the checks as conditions; unless wide only those that are not met.
func (j reportJSON) writeChecks(w io.Writer, wide bool) {
	met, header := 0, "\nCONDITION\tSTATUS\tMEANING\n"
	for _, check := range j.Checks {
		if check.Result == CheckPassed {
			met++
		}
		if !wide && check.Result != CheckFailed && check.Result != CheckUnknown {
			continue
		}
		meaning := check.Name
		if check.Cause != "" && !strings.Contains(j.StatusCause, check.Cause) {
			meaning += " (" + check.Cause + ")"
		}
		fmt.Fprintf(w, "%s%s\t%s\t%s\n", header, check.Type, statuses[check.Result], meaning)
		header = ""
	}
	if !wide {
		fmt.Fprintf(w, "\n%d conditions are met; -o wide shows them, and the request.\n", met)
	}
}

func writeCall(w io.Writer, call *reportCall) {
	var request bytes.Buffer
	_ = json.Indent(&request, call.Request, "  ", "  ") // it was made of a request
	fmt.Fprintf(w, "\n%s\n  %s\n", call.Method, request.String())
	if call.Secret != nil {
		fmt.Fprintf(w, "  with the contents of secret %s, which was not read\n", call.Secret)
	}
}

// String returns the secret as namespace/name.
func (s *reportSecret) String() string { return s.Namespace + "/" + s.Name }
