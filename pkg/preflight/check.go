package preflight

import (
	"fmt"
	"slices"
)

// Result is the result of a check. The values are API.
type Result string

const (
	// OK means that the check has passed.
	OK Result = "OK"
	// Warning means that the sidecar works, but a feature does not.
	Warning Result = "Warning"
	// Failed means that the sidecar does not work, or a feature that its arguments or StorageClasses ask for.
	Failed Result = "Failed"
	// Unknown means that the facts cannot be read.
	Unknown Result = "Unknown"
)

// Check is a check with its result.
type Check struct {
	// Type identifies what was checked, in CamelCase.
	Type   string `json:"type"`
	Result Result `json:"result"`
	// Message is the reason of the result and, unless that is OK, the remedy.
	Message string `json:"message"`
}

// Verdict answers a question about the sidecar. The values are API.
type Verdict string

// The verdicts.
const (
	Yes Verdict = "Yes"
	// Undecided means that the answer depends on facts that cannot be read.
	Undecided Verdict = "Unknown"
	// Partly means that volumes are provisioned, but deletion or a feature that is asked for does not work.
	Partly Verdict = "Partly"
	No     Verdict = "No"
)

// Answer is a verdict with the message of the first check that has led to it.
type Answer struct {
	Verdict Verdict `json:"verdict"`
	Reason  string  `json:"reason,omitempty"`
}

func (a Answer) String() string {
	if a.Reason == "" {
		return string(a.Verdict)
	}
	return string(a.Verdict) + ": " + a.Reason
}

// lower sets the verdict unless it is as bad already.
func (a *Answer) lower(verdict Verdict, reason string) {
	bestFirst := []Verdict{Yes, Undecided, Partly, No}
	if slices.Index(bestFirst, verdict) > slices.Index(bestFirst, a.Verdict) {
		*a = Answer{Verdict: verdict, Reason: reason}
	}
}

// Report has all checks.
type Report struct {
	// Driver is the driver's name.
	Driver string `json:"driver"`
	// Ready reports whether no check has failed.
	Ready  bool    `json:"ready"`
	Checks []Check `json:"checks"`
	// Works answers whether the sidecar provisions and deletes volumes.
	Works Answer `json:"works"`
	// CrashSafe answers whether it can record its operations, so that a crash leaks no volume.
	CrashSafe Answer `json:"crashSafe"`
}

// impact is the result of a check with what it means for the two answers. An empty verdict changes nothing.
type impact struct {
	result           Result
	works, crashSafe Verdict
}

var (
	fatal     = impact{result: Failed, works: No}
	partial   = impact{result: Failed, works: Partly}
	leaky     = impact{result: Warning, crashSafe: No}
	minor     = impact{result: Warning}
	undecided = impact{result: Unknown, works: Undecided}
)

// unproven returns the impact of a fault that can be neither seen nor ruled out.
func (i impact) unproven() impact {
	unproven := impact{result: Unknown}
	if i.works != "" {
		unproven.works = Undecided
	}
	if i.crashSafe != "" {
		unproven.crashSafe = Undecided
	}
	return unproven
}

// Add appends a check. Failed means that the sidecar does not work at all.
func (r *Report) Add(result Result, kind, format string, args ...any) {
	i := impact{result: result}
	if result == Failed {
		i = fatal
	}
	r.add(i, kind, format, args...)
}

// AddObstacle appends a check that keeps other checks from being made, so that neither answer can be Yes.
func (r *Report) AddObstacle(result Result, kind, format string, args ...any) {
	r.add(impact{result: result, works: Undecided, crashSafe: Undecided}, kind, format, args...)
}

func (r *Report) add(i impact, kind, format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	r.Checks = append(r.Checks, Check{Type: kind, Result: i.result, Message: message})
	r.Ready = r.Ready && i.result != Failed
	r.Works.lower(i.works, message)
	r.CrashSafe.lower(i.crashSafe, message)
}
