package status

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/text"
)

const (
	// labelWidth is that of the first column.
	labelWidth = 22
	// Unless the table is wide, a list shows maxCauses, each with at most maxCauseBytes.
	maxCauses, maxCauseBytes = 3, 250
)

// WriteTable implements query.Answer.
func (r report) WriteTable(w io.Writer, wide bool) {
	fmt.Fprintln(w, r.Summary)
	for _, warning := range r.Warnings {
		query.WriteWrapped(w, "", "Warning: "+warning+".")
	}
	if len(r.Drivers) == 0 && len(r.Unknown) == 0 {
		fmt.Fprintln(w, "No CSI driver has a sidecar, or anything that waits.")
	}
	for _, d := range r.Drivers {
		d.write(w, wide)
	}
	if r.ClaimsNotCSI > 0 {
		fmt.Fprintf(w, "\nLeft out: %s for storage that is not CSI.\n", query.Count(r.ClaimsNotCSI, "claim that waits", "claims that wait"))
	}
	for _, sentence := range r.Unknown {
		fmt.Fprintln(w)
		query.WriteWrapped(w, "", "Unknown: "+sentence)
	}
}

func (d driverReport) write(w io.Writer, wide bool) {
	switch {
	case d.Name != "":
		fmt.Fprintf(w, "\nDriver %s, %s\n", d.Name, query.Count(d.Volumes, "PersistentVolume", "PersistentVolumes"))
	case d.Sidecar != nil:
		fmt.Fprintln(w, "\nA sidecar whose driver is unknown")
	default:
		fmt.Fprintln(w, "\nWithout a driver")
	}
	if d.Sidecar != nil {
		d.Sidecar.write(w, d.Name, wide)
	}
	for _, l := range d.lists() {
		l.write(w, d.Sidecar, wide)
	}
	for _, warning := range d.Warnings {
		row(w, "Warning", warning)
	}
	if d.Next != "" {
		fmt.Fprintf(w, "%-*s%s\n", labelWidth, "  Next", d.Next) // in one line, to be copied
	}
}

func (s *sidecarReport) write(w io.Writer, driver string, wide bool) {
	state := string(s.State)
	if s.Leader != "" {
		state += ", leader " + s.Leader
	}
	row(w, "Sidecar", withCause(state, s.Cause))
	for _, workload := range s.Workloads {
		ready := unknown
		if workload.ReadyPods != nil {
			ready = fmt.Sprintf("%d of %d", *workload.ReadyPods, workload.Pods)
		}
		row(w, "Workload", fmt.Sprintf("%s %s/%s, pods ready: %s", workload.Kind, workload.Namespace, workload.Name, ready))
		for _, problem := range workload.Problems {
			if wide {
				row(w, "", problem)
			}
		}
	}
	if len(s.PossibleWorkloads) > 0 {
		row(w, "Workload", "unknown, perhaps "+strings.Join(s.PossibleWorkloads, " or ")+": check needs --driver="+driver)
	}
	if s.Program == unknown && len(s.Workloads) == 0 {
		return
	}
	version := s.Version
	if s.Program != unknown {
		version = s.Program + " " + strings.Replace(version, unknown, "(version unknown)", 1)
	}
	row(w, "Version", version)
	row(w, "Crash-safe", withCause(s.CrashSafe, s.CrashSafeCause))
}

func withCause(state, cause string) string {
	if cause == "" {
		return state
	}
	return state + ": " + cause
}

// write prints nothing for a list that is known to be empty.
func (l list) write(w io.Writer, sidecar *sidecarReport, wide bool) {
	switch {
	case l.Count == 0 && l.Incomplete:
		row(w, l.title, unknown)
	case l.Count == 0:
	case l.Incomplete:
		row(w, l.title, fmt.Sprintf("at least %d, stuck: %d", l.Count, l.Stuck))
	default:
		row(w, l.title, fmt.Sprintf("%d, stuck: %d", l.Count, l.Stuck))
	}
	for i, c := range l.Causes {
		if !wide && i == maxCauses {
			row(w, "", query.Count(len(l.Causes)-i, "more cause", "more causes")+"; -o wide shows all")
			break
		}
		why := c.Cause
		if sidecar != nil && why == sidecar.Cause {
			why = "see Sidecar"
		} else if !wide {
			why = text.Cut(why, maxCauseBytes)
		}
		state, age := "waiting", duration.HumanDuration(time.Duration(c.OldestSeconds)*time.Second)
		if c.Stuck {
			state = "stuck"
		}
		row(w, fmt.Sprintf("  %d %s", c.Count, state), fmt.Sprintf("%s, oldest %s (%s): %s", cmp.Or(c.Reason, "Unknown"), c.Oldest, age, why))
	}
}

// row prints a label, and its value in as many lines as that needs.
func row(w io.Writer, label, value string) {
	var lines strings.Builder
	query.WriteWrapped(&lines, strings.Repeat(" ", labelWidth), value)
	fmt.Fprintf(w, "%-*s%s", labelWidth, "  "+label, lines.String()[labelWidth:])
}
