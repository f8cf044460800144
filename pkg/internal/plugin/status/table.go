package status

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

const (
	// labelWidth is that of the first column.
	labelWidth = 22
	// Unless the table is wide, a list shows maxCauses, each with at most maxCauseBytes.
	maxCauses, maxCauseBytes = 3, 250
)

// WriteTable implements query.Answer.
func (r report) WriteTable(p *query.Page, wide bool) {
	p.Textf("%s", r.Summary)
	query.WriteWarnings(p, r.Warnings, wide)
	if len(r.Drivers) == 0 && len(r.Unknown) == 0 && len(r.Warnings) == 0 && r.Namespace == "" {
		p.Textf("No CSI driver has a sidecar, and nothing is waiting.")
	}
	for _, d := range r.Drivers {
		d.write(p, wide)
	}
	r.writeReports(p, wide)
	r.writeClasses(p, wide)
	if r.ClaimsNotCSI > 0 {
		p.Blank()
		p.Textf("Not shown: %s waiting for non-CSI storage.", query.Count(r.ClaimsNotCSI, "PVC", "PVCs"))
	}
	for _, sentence := range r.Unknown {
		p.Blank()
		p.Textf("Unknown: %s", sentence)
	}
}

func (d driverReport) write(p *query.Page, wide bool) {
	p.Blank()
	switch {
	case d.Name != "" && d.VolumesIncomplete:
		p.Textf("Driver %s, number of PersistentVolumes unknown", d.Name)
	case d.Name != "":
		p.Textf("Driver %s, %s", d.Name, query.Count(d.Volumes, "PersistentVolume", "PersistentVolumes"))
	case d.Sidecar != nil:
		p.Textf("A sidecar whose driver is unknown")
	default:
		p.Textf("Without a driver")
	}
	if d.Sidecar != nil {
		d.Sidecar.write(p, d.Name, wide)
	}
	for _, l := range d.lists() {
		l.write(p, d.Sidecar, wide)
	}
	for _, warning := range d.Warnings {
		row(p, "Warning", warning)
	}
	switch next := p.Command(d.Next); { // The command is never wrapped, so that it can be pasted.
	case next == "":
	case p.Terminal > 0 && labelWidth+len(next) > p.Terminal:
		p.Linef("  Next")
		p.Linef("    %s", next)
	default:
		p.Linef("%-*s%s", labelWidth, "  Next", next)
	}
}

func (s *sidecarReport) write(p *query.Page, driver string, wide bool) {
	state := string(s.State)
	if s.Leader != "" {
		state += ", leader " + s.Leader
	}
	row(p, "Sidecar", withCause(state, cmp.Or(s.detail, s.Cause)))
	for _, workload := range s.Workloads {
		s.writeWorkload(p, workload, wide)
	}
	if len(s.PossibleWorkloads) > 0 {
		row(p, "Workload", "unknown, possibly "+strings.Join(s.PossibleWorkloads, " or ")+": check needs --driver="+driver)
	}
	if s.Program == unknown && len(s.Workloads) == 0 {
		return
	}
	version := s.Version
	if s.Program != unknown {
		version = s.Program + " " + strings.Replace(version, unknown, "(version unknown)", 1)
	}
	row(p, "Version", version)
	row(p, "Crash-safe", withCause(s.CrashSafe, s.CrashSafeCause))
}

func (s *sidecarReport) writeWorkload(p *query.Page, workload workloadReport, wide bool) {
	ready := unknown
	if workload.ReadyPods != nil {
		ready = fmt.Sprintf("%d of %d", *workload.ReadyPods, workload.Pods)
	}
	name := workload.Kind + " " + workload.Namespace + "/" + workload.Name
	if workload.Container != "" {
		name += " (container " + workload.Container + ")"
	}
	if workload.guessed {
		name = "possibly " + name
	}
	row(p, "Workload", name+", pods ready: "+ready)
	if s.isFault(workload) && !strings.HasSuffix(s.Cause, workload.Cause) {
		row(p, "", workload.Cause)
	}
	for _, problem := range workload.Problems {
		if wide {
			row(p, "", problem)
		}
	}
}

func withCause(state, cause string) string {
	if cause == "" {
		return state
	}
	return state + ": " + cause
}

// write prints nothing for a list that is known to be empty.
func (l list) write(p *query.Page, sidecar *sidecarReport, wide bool) {
	switch {
	case l.Count == 0 && l.Incomplete:
		row(p, l.title, unknown)
	case l.Count == 0:
	case l.Incomplete:
		row(p, l.title, fmt.Sprintf("at least %d, stuck: %d", l.Count, l.Stuck))
	default:
		row(p, l.title, fmt.Sprintf("%d, stuck: %d", l.Count, l.Stuck))
	}
	for i, c := range l.Causes {
		if !wide && i == maxCauses {
			row(p, "", query.Count(len(l.Causes)-i, "more cause", "more causes")+"; -o wide shows all")
			break
		}
		why := c.Cause
		if sidecar != nil && why == sidecar.Cause {
			why = "see Sidecar"
		} else if !wide && !waits.NeedsWholeCause(c.Reason) {
			why = query.Shorten(why, maxCauseBytes)
		}
		state, age := "waiting", duration.HumanDuration(time.Duration(c.OldestSeconds)*time.Second)
		if c.Stuck {
			state = "stuck"
		}
		row(p, fmt.Sprintf("  %d %s", c.Count, state), fmt.Sprintf("%s, oldest %s (%s): %s", cmp.Or(c.Reason, "Unknown"), c.Oldest, age, why))
	}
}

// row prints a label, and its value in as many lines as that needs.
func row(p *query.Page, label, value string) {
	p.Labeled(fmt.Sprintf("%-*s", labelWidth, "  "+label), value)
}
