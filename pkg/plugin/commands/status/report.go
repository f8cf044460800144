package status

// The types in this file are the JSON output. Their JSON names and the values of the constants are
// API, which docs/reference/status.md describes. The output never includes the arguments or
// environment variables of containers, because those may hold secrets.

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// The values of report.Verdict.
const (
	verdictOK    = "ok"
	verdictStuck = "stuck"
	// verdictUnknown means that nothing visible is stuck, but too much couldn't be read.
	verdictUnknown = "unknown"
)

// The values of sidecarReport.Program, besides unknown.
const (
	programCSIProvisioner      = "csi-provisioner" // This program.
	programExternalProvisioner = "external-provisioner"
)

// The values of sidecarReport.CrashSafe, besides unknown.
const (
	crashSafeYes    = "yes"
	crashSafeLikely = "likely"
	crashSafeNo     = "no"
)

// unknown stands for a value that couldn't be determined.
const unknown = "unknown"

// report is the whole output of the command.
type report struct {
	// Version is the version of this format.
	Version       int       `json:"version"`
	Time          time.Time `json:"time"`
	ClientVersion string    `json:"clientVersion"`
	ServerVersion string    `json:"serverVersion"`
	Verdict       string    `json:"verdict"`
	// Summary is the verdict as a sentence.
	Summary string         `json:"summary"`
	Drivers []driverReport `json:"drivers"`
	// Namespace is the namespace whose PVCs the report covers. It is empty for all namespaces.
	Namespace string `json:"namespace,omitempty"`
	// Warnings describe what harms all drivers, and the problems of PVCs that don't count as stuck.
	Warnings []string `json:"warnings,omitempty"`
	// Reports lists the volumes that may be left in the storage system, the newest first.
	Reports []volumeReport `json:"reports,omitempty"`
	// Classes describes the StorageClasses of CSI drivers.
	Classes []classReport `json:"classes,omitempty"`
	// Mistakes describes the unknown, misplaced and invalid settings of those classes and their PVCs.
	Mistakes []string `json:"mistakes,omitempty"`
	// ClaimsNotCSI counts the waiting PVCs that are omitted because they don't use a CSI driver.
	ClaimsNotCSI int `json:"claimsNotCSI,omitempty"`
	// Unknown says what couldn't be read.
	Unknown []string `json:"unknown,omitempty"`
}

// driverReport is the section about one driver. Two other kinds of section have no Name: one about
// a sidecar whose driver is unknown, and one about the objects without a driver.
type driverReport struct {
	Name string `json:"name"`
	// Sidecar is nil in the section about the objects without a driver.
	Sidecar *sidecarReport `json:"sidecar,omitempty"`
	// Volumes counts the driver's PersistentVolumes in the view.
	Volumes           int         `json:"volumes"`
	WaitingClaims     waitSummary `json:"waitingClaims"`
	Deletions         waitSummary `json:"deletions"`
	TerminatingClaims waitSummary `json:"terminatingClaims"`
	Operations        waitSummary `json:"operations"`
	// StrandedPods can't start, because no node that they select can reach all their volumes.
	StrandedPods waitSummary `json:"strandedPods,omitzero"`
	// VolumesIncomplete is true if not all PersistentVolumes can be read, so Volumes may be too low.
	VolumesIncomplete bool `json:"volumesIncomplete,omitempty"`
	// Warnings describe what is harmful or misleading although it doesn't count as stuck.
	Warnings []string `json:"warnings,omitempty"`
	// Next is the command that tells most about the driver's problem.
	Next query.CommandLine `json:"next,omitempty"`

	// polledVolumes counts the delayed volumes that kube-controller-manager polls (deleteguard.IsPolled).
	polledVolumes int
}

// sidecarReport describes the sidecar of a driver, which can run in several workloads.
type sidecarReport struct {
	State locate.State `json:"state"`
	// Reason is a CamelCase name for the Cause.
	Reason string `json:"reason,omitempty"`
	// Cause says why the sidecar isn't active.
	Cause     string           `json:"cause,omitempty"`
	Workloads []workloadReport `json:"workloads"`
	// PossibleWorkloads names the workloads that may serve the driver, if none is known to.
	PossibleWorkloads []string `json:"possibleWorkloads,omitempty"`
	// Leader is the pod that holds the leader Lease or, if the pod is uncertain, the Lease's holder.
	Leader  string `json:"leader,omitempty"`
	Program string `json:"program"`
	// Version lists the tags or digests of the sidecar's images.
	Version string `json:"version"`
	// CrashSafe says whether the sidecar records its operations, so that they survive a crash.
	CrashSafe string `json:"crashSafe"`
	// CrashSafeCause says why CrashSafe isn't "yes".
	CrashSafeCause string `json:"crashSafeCause,omitempty"`

	// causeDetail is the rest of a Cause that begins by repeating the State. Otherwise it is empty.
	causeDetail string
}

// workloadReport describes a workload, such as a Deployment, that runs a sidecar.
type workloadReport struct {
	Kind      string `json:"kind"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Pods is the number of replicas or, for a workload without that field, the number of pods.
	Pods int `json:"pods"`
	// ReadyPods is nil if the pods can't be read.
	ReadyPods *int     `json:"readyPods,omitempty"`
	Images    []string `json:"images"`
	// Problems says what is wrong with the first few pods that aren't ready.
	Problems []string `json:"problems,omitempty"`
	// State and Cause describe this workload alone. Another one may serve the driver in its place.
	State locate.State `json:"state"`
	Cause string       `json:"cause,omitempty"`
	// Container names the sidecar's container if the pod has several sidecars.
	Container string `json:"container,omitempty"`

	// health is the source of State and Cause, and has the commands that tell more.
	health locate.Health
	// isGuessed is true if nothing ties the workload to the driver, except that no other driver is left.
	isGuessed bool
}

// waitSummary counts the waiting objects of one kind.
type waitSummary struct {
	Count int `json:"count"`
	// Stuck says how many of the counted objects are stuck.
	Stuck int `json:"stuck"`
	// Incomplete is true if not all objects of this kind can be read.
	Incomplete bool         `json:"incomplete,omitempty"`
	Causes     []causeGroup `json:"causes,omitempty"`
}

// causeGroup counts the objects that wait for the same thing.
type causeGroup struct {
	// Reason is a CamelCase name for the kind of cause.
	Reason string `json:"reason"`
	// Cause says why the oldest object waits.
	Cause string `json:"cause"`
	Count int    `json:"count"`
	Stuck bool   `json:"stuck"`
	// Oldest names the object that has waited longest.
	Oldest        string `json:"oldest"`
	OldestSeconds int64  `json:"oldestSeconds"`

	// next is the plugin command that tells more about the oldest object.
	next hint.Line
	// needsWholeCause means that the table must not shorten Cause.
	needsWholeCause bool
}

// waitList is a waitSummary with the words that the output uses for its kind of object.
type waitList struct {
	*waitSummary
	// title labels the row in the table.
	title string
	// singular and plural name the objects in the report's summary.
	singular string
	plural   string
}

// waitLists returns the driver's waiting objects by kind. The table prints them in this order, and
// the next command is about the first kind that has a stuck object.
func (d *driverReport) waitLists() []waitList {
	return []waitList{
		{&d.WaitingClaims, "Waiting PVCs", "claim", "claims"},
		{&d.Deletions, "Deletions", "deletion", "deletions"},
		{&d.TerminatingClaims, "Terminating PVCs", "terminating claim", "terminating claims"},
		{&d.Operations, "Open operations", "operation", "operations"},
		{&d.StrandedPods, "Stranded pods", "pod", "pods"},
	}
}
