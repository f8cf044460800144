package status

import (
	"slices"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// The verdicts about a cluster. The values are API.
const (
	verdictOK      = "ok"
	verdictStuck   = "stuck"
	verdictUnknown = "unknown" // see blindness
)

// The JSON output. Its names are API; docs/reference/commands.md explains them. It has no arguments and no variables of
// containers, which may hold secrets.
type (
	report struct {
		Version       int            `json:"version"`
		Time          time.Time      `json:"time"`
		ClientVersion string         `json:"clientVersion"`
		ServerVersion string         `json:"serverVersion"`
		Verdict       string         `json:"verdict"`
		Summary       string         `json:"summary"`
		Drivers       []driverReport `json:"drivers"`
		// Namespace is the only one whose claims the report has, "" for all.
		Namespace string `json:"namespace,omitempty"`
		// Warnings are about what harms all drivers, and about PVCs whose problem doesn't count as stuck.
		Warnings []string `json:"warnings,omitempty"`
		// Reports are about volumes that may be left in the storage system, the newest first.
		Reports []volumeReport `json:"reports,omitempty"`
		// Classes are those of CSI drivers. Mistakes are the unknown, misplaced and invalid settings of them and their claims.
		Classes  []classReport `json:"classes,omitempty"`
		Mistakes []string      `json:"mistakes,omitempty"`
		// ClaimsNotCSI is how many waiting claims are left out because their provisioner is no CSI driver.
		ClaimsNotCSI int `json:"claimsNotCSI,omitempty"`
		// Unknown says what could not be read.
		Unknown []string `json:"unknown,omitempty"`
	}
	driverReport struct {
		// Name is empty for a sidecar whose driver is unknown, and for objects without a driver, which have no Sidecar.
		Name              string         `json:"name"`
		Sidecar           *sidecarReport `json:"sidecar,omitempty"`
		Volumes           int            `json:"volumes"`
		WaitingClaims     waiting        `json:"waitingClaims"`
		Deletions         waiting        `json:"deletions"`
		TerminatingClaims waiting        `json:"terminatingClaims"`
		Operations        waiting        `json:"operations"`
		// StrandedPods cannot start, because no node that they select can reach all their volumes.
		StrandedPods waiting `json:"strandedPods,omitzero"`
		// VolumesIncomplete is set if not all PersistentVolumes can be read, so that Volumes may be too low.
		VolumesIncomplete bool `json:"volumesIncomplete,omitempty"`
		// Warnings are about what harms or misleads although nothing is stuck.
		Warnings []string          `json:"warnings,omitempty"`
		Next     query.CommandLine `json:"next,omitempty"`

		polled int // see guard.IsPolled
	}
	sidecarReport struct {
		State     locate.State     `json:"state"`
		Reason    string           `json:"reason,omitempty"`
		Cause     string           `json:"cause,omitempty"`
		Workloads []workloadReport `json:"workloads"`
		// PossibleWorkloads has those that may serve the driver, if none is known to.
		PossibleWorkloads []string `json:"possibleWorkloads,omitempty"`
		Leader            string   `json:"leader,omitempty"`
		Program           string   `json:"program"`
		Version           string   `json:"version"`
		CrashSafe         string   `json:"crashSafe"`
		CrashSafeCause    string   `json:"crashSafeCause,omitempty"`

		detail string // See locate.Health.
	}
	workloadReport struct {
		Kind      string `json:"kind"`
		Namespace string `json:"namespace"`
		Name      string `json:"name"`
		// Pods is the number of replicas or, without one, of pods. ReadyPods is nil if the pods cannot be read.
		Pods      int      `json:"pods"`
		ReadyPods *int     `json:"readyPods,omitempty"`
		Images    []string `json:"images"`
		// Problems are those of the first few pods that are not ready.
		Problems []string `json:"problems,omitempty"`
		// State and Cause are those of this workload alone. Another one may serve the driver in its place.
		State locate.State `json:"state"`
		Cause string       `json:"cause,omitempty"`
		// Container is that of the sidecar if the pod has several.
		Container string `json:"container,omitempty"`

		health  locate.Health
		guessed bool // See locate.Deployed.
	}
	// waiting are the objects of one kind that wait.
	waiting struct {
		Count int `json:"count"`
		Stuck int `json:"stuck"`
		// Incomplete is set if not all objects can be read.
		Incomplete bool    `json:"incomplete,omitempty"`
		Causes     []cause `json:"causes,omitempty"`
	}
	// cause are the objects that wait for the same thing. Cause is the text for the oldest.
	cause struct {
		Reason        string `json:"reason"`
		Cause         string `json:"cause"`
		Count         int    `json:"count"`
		Stuck         bool   `json:"stuck"`
		Oldest        string `json:"oldest"`
		OldestSeconds int64  `json:"oldestSeconds"`

		next string // the arguments of the command that tells more
	}
)

// list is a kind of objects that wait.
type list struct {
	title, one, many string
	*waiting
}

// lists returns the kinds in the order in which they are printed, and chosen for the next command.
func (d *driverReport) lists() []list {
	return []list{
		{"Waiting PVCs", "claim", "claims", &d.WaitingClaims},
		{"Deletions", "deletion", "deletions", &d.Deletions},
		{"Terminating PVCs", "terminating claim", "terminating claims", &d.TerminatingClaims},
		{"Open operations", "operation", "operations", &d.Operations},
		{"Stranded pods", "pod", "pods", &d.StrandedPods},
	}
}

// isBroken reports whether a workload is meant to run and does not work, or two work against each other.
func (s *sidecarReport) isBroken() bool {
	return s != nil && (s.Reason == locate.ReasonTwoLeaders || slices.ContainsFunc(s.Workloads, s.isFault))
}

// isFault reports whether a workload is down although it should have pods. While another serves the driver, a DaemonSet
// may well select no node.
func (s *sidecarReport) isFault(w workloadReport) bool {
	isIdle := w.health.Reason == locate.ReasonNoReplicas || w.Pods == 0 && s.State != locate.Down
	return w.State == locate.Down && !isIdle
}
