package status

import (
	"cmp"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/notice"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// maxReports is the number of reports that a table shows unless it is wide.
const maxReports = 10

// volumeReport is a volume that a sidecar has reported. Its JSON names are API.
type volumeReport struct {
	Reason  string    `json:"reason"`
	Volume  string    `json:"volume"`
	Driver  string    `json:"driver"`
	Time    time.Time `json:"time"`
	Message string    `json:"message"`
}

// reportedVolumes returns the reports whose events still exist, the newest first.
func (s *snapshot) reportedVolumes(v view) (all []volumeReport) {
	// A report can have several events, for example on its PersistentVolume and on the sidecar's pod.
	times := map[notice.Report]time.Time{}
	for _, events := range s.events {
		for _, event := range events {
			r, isReport := notice.ParseReport(event.Message)
			isShown := isReport && v.showsDriver(r.Driver) && v.shows(event.InvolvedObject.Namespace)
			if isShown && event.LastTimestamp.After(times[r]) {
				times[r] = event.LastTimestamp.UTC()
			}
		}
	}

	for r, at := range times {
		all = append(all, volumeReport{Reason: r.Reason, Volume: r.Volume, Driver: r.Driver, Time: at, Message: r.Text})
	}
	slices.SortFunc(all, func(a, b volumeReport) int {
		return cmp.Or(b.Time.Compare(a.Time), cmp.Compare(a.Volume, b.Volume), cmp.Compare(a.Message, b.Message))
	})
	return all
}

func (r report) writeReports(p *query.Page, wide bool) {
	if len(r.Reports) == 0 {
		return
	}
	p.Blank()
	p.Textf("%s of a volume that may be left in the storage system", query.Count(len(r.Reports), "recent report", "recent reports"))

	for i, one := range r.Reports {
		if !wide && i == maxReports {
			break
		}
		age := duration.HumanDuration(max(0, r.Time.Sub(one.Time)))
		row(p, one.Reason, one.Volume+" of driver "+one.Driver+", "+age+" ago")
		if wide {
			row(p, "", waits.Quote(one.Message))
		}
	}
	if !wide {
		p.Labeled("  ", "Before you delete a volume, use -o wide, which shows every report with its advice.")
	}
}
