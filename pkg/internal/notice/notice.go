// Package notice writes and recognizes the beginnings of the event messages that the sidecar records
// for the kubectl plugin. The reasons of these events can't tell, because other events have them too.
package notice

import (
	"fmt"
	"regexp"
	"strings"
)

// combined is what client-go puts before the message if an object has many similar events.
const combined = "(combined from similar events): "

// Report says that a volume may have been left behind in the storage system.
type Report struct {
	// Reason is a provisioning.ReportReason.
	Reason string
	// Volume is the name of the volume or of its PersistentVolume.
	Volume string
	Driver string
	// Text says what has happened, and what to do.
	Text string
}

// String returns the message of the report's event.
func (r Report) String() string {
	return fmt.Sprintf("Report (%s) for %s of %s: %s", r.Reason, r.Volume, r.Driver, r.Text)
}

// WithClaim returns the report with the name of its PVC, unless the message would then exceed
// maxBytes. The advice and its warnings matter more than the name.
func (r Report) WithClaim(namespace, name string, maxBytes int) Report {
	named := r
	named.Text = fmt.Sprintf("This concerns PVC %s/%s. %s", namespace, name, r.Text)
	if len(combined)+len(named.String()) > maxBytes {
		return r
	}
	return named
}

var reportPattern = regexp.MustCompile(`(?s)^Report \((\w+)\) for ([\w.-]+) of ([\w.-]+): (.*)`)

// ParseReport undoes Report.String. It returns false for any other message.
func ParseReport(message string) (Report, bool) {
	match := reportPattern.FindStringSubmatch(strings.TrimPrefix(message, combined))
	if match == nil {
		return Report{}, false
	}
	return Report{Reason: match[1], Volume: match[2], Driver: match[3], Text: match[4]}, true
}

// Failure returns the message for the failure of an operation that is recorded on its Lease. It names
// the volume, because a Lease is reused, and keeps the events of its earlier operations.
func Failure(volume, cause string) string { return "Cannot finish volume " + volume + ": " + cause }

// ParseFailure undoes Failure. It returns false for any other message, and for another volume.
func ParseFailure(volume, message string) (cause string, found bool) {
	return strings.CutPrefix(strings.TrimPrefix(message, combined), Failure(volume, ""))
}
