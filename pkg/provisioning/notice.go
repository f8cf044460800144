package provisioning

import (
	"fmt"
	"regexp"
	"strings"
)

// This file formats and parses the messages of the Kubernetes events that the sidecar records
// and the kubectl plugin reads. The plugin must recognize these events by how their messages begin,
// because other events have the same reasons.

// combinedPrefix is what client-go puts before the message if an object has many similar events.
const combinedPrefix = "(combined from similar events): "

// ReportNotice tells an administrator that a volume may have been left behind in the storage system.
type ReportNotice struct {
	// Reason is a provisioning.ReportReason.
	Reason string
	// Volume is the name of the volume or of its PersistentVolume.
	Volume string
	Driver string
	// Text says what has happened, and what to do.
	Text string
}

// String returns the message of the report's event.
func (r ReportNotice) String() string {
	return fmt.Sprintf("Report (%s) for %s of %s: %s", r.Reason, r.Volume, r.Driver, r.Text)
}

// WithClaim returns the report with the name of its PVC, unless the message would then exceed
// maxBytes. The advice and its warnings matter more than the name.
func (r ReportNotice) WithClaim(namespace, name string, maxBytes int) ReportNotice {
	named := r
	named.Text = fmt.Sprintf("This concerns PVC %s/%s. %s", namespace, name, r.Text)
	if len(combinedPrefix)+len(named.String()) > maxBytes {
		return r
	}
	return named
}

var claimPattern = regexp.MustCompile(`^This concerns PVC ([a-z0-9-]+/[a-z0-9.-]+)\. `)

// Claim returns the PVC that WithClaim has added, as NAMESPACE/NAME, or "".
func (r ReportNotice) Claim() string {
	if match := claimPattern.FindStringSubmatch(r.Text); match != nil {
		return match[1]
	}
	return ""
}

var reportPattern = regexp.MustCompile(`(?s)^Report \((\w+)\) for ([\w.-]+) of ([\w.-]+): (.*)`)

// ParseReportNotice parses a message from ReportNotice.String. It returns false for any other message.
func ParseReportNotice(message string) (ReportNotice, bool) {
	match := reportPattern.FindStringSubmatch(strings.TrimPrefix(message, combinedPrefix))
	if match == nil {
		return ReportNotice{}, false
	}
	return ReportNotice{Reason: match[1], Volume: match[2], Driver: match[3], Text: match[4]}, true
}

// FailureNotice returns the message for an event on the Lease that tracks a claim's provisioning. If the
// claim was deleted, its failures are recorded on that Lease too. The message names the volume,
// because a Lease is reused for other volumes, and their events stay on it.
func FailureNotice(volume, cause string) string {
	return "Cannot finish volume " + volume + ": " + cause
}

// ParseFailureNotice returns the cause in a message that FailureNotice has produced for the volume. found is
// false for any other message.
func ParseFailureNotice(volume, message string) (cause string, found bool) {
	return strings.CutPrefix(strings.TrimPrefix(message, combinedPrefix), FailureNotice(volume, ""))
}
