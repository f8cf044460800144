package explain

import (
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// reportListJSON is the output of explain --all-namespaces. Its JSON names are API, like those of
// reportJSON.
type reportListJSON struct {
	Version int          `json:"version"`
	Items   []reportJSON `json:"items"`
	// Driver is empty if the list covers all drivers.
	Driver string `json:"driver,omitempty"`
	// Remaining is how many newer PVCs were left out because of maxExplained.
	Remaining int `json:"remaining"`
	// RemainingVolumes is how many PersistentVolumes were left out because of maxExplained.
	RemainingVolumes int `json:"remainingVolumes"`
	// Delayed is how many PersistentVolumes wait for their delete delay. They are not among the items.
	Delayed int `json:"delayed"`
	// Warnings are about the PVCs whose problem doesn't count as stuck.
	Warnings []string `json:"warnings,omitempty"`
	// Unknown says what could not be read.
	Unknown []string `json:"unknown,omitempty"`

	// admittedVolumes is how many PersistentVolumes count against maxExplained so far.
	admittedVolumes int
}

// WriteTable implements query.Answer. Unless wide is set, it shortens long causes.
func (l reportListJSON) WriteTable(page *query.Page, wide bool) {
	switch {
	case len(l.Items) > 0:
		l.writeItems(page, wide)
	case l.Driver == "":
		page.Textf("No PVC is waiting for a volume, and no deletion is stuck.")
	default:
		page.Textf("No PVC of this driver is waiting for a volume, and no deletion is stuck.")
	}

	l.writeOmittedCounts(page)

	if len(l.Warnings) > 0 || len(l.Unknown) > 0 {
		page.Blank()
	}
	query.WriteWarnings(page, l.Warnings, wide)
	for _, sentence := range l.Unknown {
		page.Textf("Unknown: %s", sentence)
	}
}

// writeItems prints a table with one row for each explained object.
func (l reportListJSON) writeItems(page *query.Page, wide bool) {
	var rows [][]string
	for _, item := range l.Items {
		name := item.Object.Name
		if item.Object.Namespace == "" {
			name = "pv/" + name
		}

		cause := query.OneLine(item.StatusCause)
		if !wide && !item.needsWholeCause {
			cause = query.Shorten(cause, query.TextWidth)
		}

		rows = append(rows, []string{query.OrNone(item.Object.Namespace), name, string(item.displayStatus), cause})
	}
	page.Table("", []string{"NAMESPACE", "NAME", "STATUS", "CAUSE"}, rows)
}

// writeOmittedCounts prints how many waiting objects have no row in the table.
func (l reportListJSON) writeOmittedCounts(page *query.Page) {
	if l.Remaining > 0 {
		page.Blank()
		page.Textf("%s not shown.", query.Count(l.Remaining, "newer PVC is", "newer PVCs are"))
	}
	if l.RemainingVolumes > 0 {
		page.Blank()
		page.Textf("%s not shown.",
			query.Count(l.RemainingVolumes, "more PersistentVolume is", "more PersistentVolumes are"))
	}
	if l.Delayed > 0 {
		page.Blank()
		page.Textf("%s for the delete delay, as intended.",
			query.Count(l.Delayed, "released volume is waiting", "released volumes are waiting"))
	}
}
