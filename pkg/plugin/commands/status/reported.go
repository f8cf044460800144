package status

// When a sidecar may have left a volume behind in the storage system, it reports the volume to the
// administrator in a Warning event. This file collects those events and prints them.

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// maxReports is the number of reported volumes that the table shows without -o wide.
const maxReports = 10

// volumeReport is a volume that a sidecar has reported. Its JSON names are API.
type volumeReport struct {
	Reason string `json:"reason"`
	Volume string `json:"volume"`
	Driver string `json:"driver"`
	// Claim is NAMESPACE/NAME if the report names a PVC.
	Claim string `json:"claim,omitempty"`
	// Time is when the volume was last reported.
	Time time.Time `json:"time"`
	// Message has the sidecar's advice.
	Message string `json:"message"`
	// EventNamespaces are the namespaces of the report's events. Whoever may create events in one of
	// them can have written the report.
	EventNamespaces []string `json:"eventNamespaces"`
}

// reportedVolumes returns the reports in the view whose events still exist, the newest first.
func (s *clusterState) reportedVolumes(v view) []volumeReport {
	// One report can have several events, for example on its PersistentVolume and on the sidecar's pod.
	lastReported := map[provisioning.ReportNotice]time.Time{}
	namespaces := map[provisioning.ReportNotice][]string{}
	for _, events := range s.events {
		for _, event := range events {
			parsed, isReport := provisioning.ParseReportNotice(event.Message)
			isShown := isReport && v.showsDriver(parsed.Driver) && v.showsNamespace(event.InvolvedObject.Namespace)
			if !isShown {
				continue
			}

			// The author of an event can put any namespace into its InvolvedObject, but not into its metadata.
			namespaces[parsed] = append(namespaces[parsed], event.Namespace)
			if event.LastTimestamp.After(lastReported[parsed]) {
				lastReported[parsed] = event.LastTimestamp.UTC()
			}
		}
	}

	var reports []volumeReport
	for parsed, reportedAt := range lastReported {
		reports = append(reports, volumeReport{
			Reason:          parsed.Reason,
			Volume:          parsed.Volume,
			Driver:          parsed.Driver,
			Claim:           parsed.Claim(),
			Time:            reportedAt,
			Message:         parsed.Text,
			EventNamespaces: sets.List(sets.New(namespaces[parsed]...)),
		})
	}
	query.Sort(reports, func(a, b volumeReport) int {
		return cmp.Or(
			b.Time.Compare(a.Time),
			cmp.Compare(a.Volume, b.Volume),
			cmp.Compare(a.Message, b.Message),
			cmp.Compare(a.Driver, b.Driver),
			cmp.Compare(a.Reason, b.Reason),
		)
	})
	return reports
}

// writeReportedVolumes prints the reported volumes, if there are any. Only the wide table shows all
// of them, and their advice.
func (r report) writeReportedVolumes(page *query.Page, wide bool) {
	if len(r.Reports) == 0 {
		return
	}
	page.Blank()
	page.Textf("%s of a volume that may be left in the storage system",
		query.Count(len(r.Reports), "recent report", "recent reports"))

	for i, reported := range r.Reports {
		if !wide && i == maxReports {
			break
		}
		age := duration.HumanDuration(max(0, r.Time.Sub(reported.Time)))
		volume := reported.Volume
		if reported.Claim != "" {
			volume += " (PVC " + reported.Claim + ")"
		}
		writeRow(page, reported.Reason, fmt.Sprintf("%s of driver %s, %s ago, from an event in namespace %s",
			volume, reported.Driver, age, strings.Join(reported.EventNamespaces, " and ")))
		if wide {
			writeRow(page, "", waits.Quote(reported.Message))
		}
	}
	if wide {
		page.Labeled("  ", "Anyone who can create events in such a namespace can write a report. "+
			"Before you delete a volume, confirm its report in the sidecar's log or metrics, "+
			"and make the checks in docs/crash-safety.md#what-to-do-about-a-report in the manual.")
	} else {
		page.Labeled("  ", "Before you delete a volume, use -o wide, which shows every report with its advice.")
	}
}
