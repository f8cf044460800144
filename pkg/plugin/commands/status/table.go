package status

// This file prints the report as text. The parameter wide is true for -o wide, which shows all
// causes in full.

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

const (
	// labelWidth is the width of the first column.
	labelWidth = 22
	// maxCauses is the number of causes that each kind of waiting object shows without -o wide.
	maxCauses = 3
	// maxCauseBytes is the length to which a cause is shortened without -o wide.
	maxCauseBytes = 250
)

// WriteTable implements query.Answer.
func (r report) WriteTable(page *query.Page, wide bool) {
	page.Textf("%s", r.Summary)
	query.WriteWarnings(page, r.Warnings, wide)
	isEmpty := len(r.Drivers) == 0 && len(r.Unknown) == 0 && len(r.Warnings) == 0
	if isEmpty && r.Namespace == "" {
		page.Textf("No CSI driver has a sidecar, and nothing is waiting.")
	}

	for _, section := range r.Drivers {
		section.write(page, wide)
	}
	r.writeReportedVolumes(page, wide)
	r.writeClasses(page, wide)

	if r.ClaimsNotCSI > 0 {
		page.Blank()
		page.Textf("Not shown: %s waiting for non-CSI storage.", query.Count(r.ClaimsNotCSI, "PVC", "PVCs"))
	}
	for _, sentence := range r.Unknown {
		page.Blank()
		page.Textf("Unknown: %s", sentence)
	}
}

// write prints the section about one driver.
func (d driverReport) write(page *query.Page, wide bool) {
	page.Blank()
	switch {
	case d.Name != "" && d.VolumesIncomplete:
		page.Textf("Driver %s, number of PersistentVolumes unknown", d.Name)
	case d.Name != "":
		page.Textf("Driver %s, %s", d.Name, query.Count(d.Volumes, "PersistentVolume", "PersistentVolumes"))
	case d.Sidecar != nil:
		page.Textf("A sidecar whose driver is unknown")
	default:
		page.Textf("Without a driver")
	}

	if d.Sidecar != nil {
		d.Sidecar.write(page, d.Name, wide)
	}
	for _, list := range d.waitLists() {
		list.write(page, d.Sidecar, wide)
	}
	for _, warning := range d.Warnings {
		writeRow(page, "Warning", warning)
	}
	if next := page.Command(d.Next); next != "" {
		writeNextCommand(page, next)
	}
}

// writeNextCommand prints the row "Next". The command is never wrapped, so that it can be pasted.
// If it doesn't fit beside its label, it gets a line of its own.
func writeNextCommand(page *query.Page, commandLine string) {
	exceedsTerminal := page.Terminal > 0 && labelWidth+len(commandLine) > page.Terminal
	if exceedsTerminal {
		page.Linef("  Next")
		page.Linef("    %s", commandLine)
		return
	}
	page.Linef("%-*s%s", labelWidth, "  Next", commandLine)
}

// write prints the rows about the sidecar of the named driver.
func (s *sidecarReport) write(page *query.Page, driverName string, wide bool) {
	state := string(s.State)
	if s.Leader != "" {
		state += ", leader " + s.Leader
	}
	writeRow(page, "Sidecar", withCause(state, cmp.Or(s.causeDetail, s.Cause)))

	for _, w := range s.Workloads {
		s.writeWorkload(page, w, wide)
	}
	if len(s.PossibleWorkloads) > 0 {
		candidates := strings.Join(s.PossibleWorkloads, " or ")
		writeRow(page, "Workload", "unknown, possibly "+candidates+": check needs --driver="+driverName)
	}

	if s.Program == unknown && len(s.Workloads) == 0 {
		return // Nothing shows which program or version runs.
	}
	programAndVersion := s.Version
	if s.Program != unknown {
		programAndVersion = s.Program + " " + strings.Replace(s.Version, unknown, "(version unknown)", 1)
	}
	writeRow(page, "Version", programAndVersion)
	writeRow(page, "Crash-safe", withCause(s.CrashSafe, s.CrashSafeCause))
}

// writeWorkload prints the rows about one of the sidecar's workloads.
func (s *sidecarReport) writeWorkload(page *query.Page, w workloadReport, wide bool) {
	name := w.Kind + " " + w.Namespace + "/" + w.Name
	if w.Container != "" {
		name += " (container " + w.Container + ")"
	}
	if w.isGuessed {
		name = "possibly " + name
	}
	ready := unknown
	if w.ReadyPods != nil {
		ready = fmt.Sprintf("%d of %d", *w.ReadyPods, w.Pods)
	}
	writeRow(page, "Workload", name+", pods ready: "+ready)

	isCauseInSidecarRow := strings.HasSuffix(s.Cause, w.Cause)
	if s.isFaulty(w) && !isCauseInSidecarRow {
		writeRow(page, "", w.Cause)
	}
	if wide {
		for _, problem := range w.Problems {
			writeRow(page, "", problem)
		}
	}
}

// withCause appends the cause, if there is one, to a state.
func withCause(state, cause string) string {
	if cause == "" {
		return state
	}
	return state + ": " + cause
}

// write prints the number of waiting objects, and a row for each cause. sidecar may be nil.
func (l waitList) write(page *query.Page, sidecar *sidecarReport, wide bool) {
	switch {
	case l.Count == 0 && l.Incomplete:
		writeRow(page, l.title, unknown)
	case l.Count == 0:
		// A list that is known to be empty gets no row.
	case l.Incomplete:
		writeRow(page, l.title, fmt.Sprintf("at least %d, stuck: %d", l.Count, l.Stuck))
	default:
		writeRow(page, l.title, fmt.Sprintf("%d, stuck: %d", l.Count, l.Stuck))
	}

	for i, group := range l.Causes {
		if !wide && i == maxCauses {
			omitted := query.Count(len(l.Causes)-maxCauses, "more cause", "more causes")
			writeRow(page, "", omitted+"; -o wide shows all")
			break
		}
		group.write(page, sidecar, wide)
	}
}

// write prints the row about the objects that have one cause. sidecar may be nil.
func (g causeGroup) write(page *query.Page, sidecar *sidecarReport, wide bool) {
	cause := g.Cause
	if sidecar != nil && cause == sidecar.Cause {
		cause = "see Sidecar"
	} else if !wide && !g.needsWholeCause {
		cause = query.Shorten(cause, maxCauseBytes)
	}
	state := "waiting"
	if g.Stuck {
		state = "stuck"
	}
	reason := cmp.Or(g.Reason, "Unknown")
	age := duration.HumanDuration(time.Duration(g.OldestSeconds) * time.Second)

	label := fmt.Sprintf("  %d %s", g.Count, state)
	writeRow(page, label, fmt.Sprintf("%s, oldest %s (%s): %s", reason, g.Oldest, age, cause))
}

// writeRow prints a label, and wraps its value in the second column. An empty label continues the
// row above.
func writeRow(page *query.Page, label, value string) {
	page.Labeled(fmt.Sprintf("%-*s", labelWidth, "  "+label), value)
}
