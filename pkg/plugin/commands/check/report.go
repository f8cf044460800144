package check

// This file declares the Report, which is a list of checks and the two verdicts that follow from
// them.

import (
	"fmt"
	"slices"
)

// Report holds all checks, and the two verdicts that follow from them.
type Report struct {
	// Driver is the driver's name.
	Driver string `json:"driver"`
	// Ready reports whether no check has failed.
	Ready bool `json:"ready"`
	// Checks are in the order in which they were made.
	Checks []Check `json:"checks"`
	// Works answers whether the sidecar provisions and deletes volumes.
	Works Answer `json:"works"`
	// CrashSafe answers whether the sidecar can record its operations, so that a crash leaks no
	// volume.
	CrashSafe Answer `json:"crashSafe"`
}

// Check is one row of a Report.
type Check struct {
	// Type identifies what was checked, in CamelCase.
	Type   string `json:"type"`
	Result Result `json:"result"`
	// Message gives the reason for the result and, unless the result is OK, the remedy.
	Message string `json:"message"`
}

// Result is the result of a check. Its values appear in the JSON output, and must not change.
type Result string

const (
	// OK means that the check has passed.
	OK Result = "OK"
	// Warning means that the sidecar works, but an optional feature does not.
	Warning Result = "Warning"
	// Failed means that the sidecar does not work, or that a feature which its arguments or
	// StorageClasses ask for does not work.
	Failed Result = "Failed"
	// Unknown means that the facts for the check cannot be read.
	Unknown Result = "Unknown"
)

// Verdict answers a question about the sidecar. Its values appear in the JSON output, and must not
// change.
type Verdict string

const (
	// Yes means that no check speaks against the sidecar.
	Yes Verdict = "Yes"
	// Undecided means that the answer depends on facts that cannot be read.
	Undecided Verdict = "Unknown"
	// Partly means that volumes are provisioned, but deletion or a requested feature does not work.
	Partly Verdict = "Partly"
	// No means that a check has shown the opposite of what was asked.
	No Verdict = "No"
)

// Answer is a verdict, with the message of the first check that led to the verdict.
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

// keepWorst replaces the answer if verdict is worse than the current verdict. The empty verdict
// counts as the best: passing it changes nothing, and an empty answer takes any verdict.
func (a *Answer) keepWorst(verdict Verdict, reason string) {
	bestToWorst := []Verdict{Yes, Undecided, Partly, No}
	if slices.Index(bestToWorst, verdict) > slices.Index(bestToWorst, a.Verdict) {
		*a = Answer{Verdict: verdict, Reason: reason}
	}
}

// Add appends a check of the type checkType. The result Failed means that the sidecar does not work
// at all. Other results leave both verdicts unchanged.
func (r *Report) Add(result Result, checkType, format string, args ...any) {
	effect := impact{result: result}
	if result == Failed {
		effect = impactFatal
	}
	r.addWithImpact(effect, checkType, format, args...)
}

// AddObstacle appends a check that keeps other checks from being made, so that neither verdict can
// be Yes.
func (r *Report) AddObstacle(result Result, checkType, format string, args ...any) {
	r.addWithImpact(impact{result: result, works: Undecided, crashSafe: Undecided}, checkType, format, args...)
}

// addWithImpact appends a check, and applies its impact to the verdicts.
func (r *Report) addWithImpact(effect impact, checkType, format string, args ...any) {
	message := fmt.Sprintf(format, args...)
	r.Checks = append(r.Checks, Check{Type: checkType, Result: effect.result, Message: message})

	if effect.result == Failed {
		r.Ready = false
	}
	r.Works.keepWorst(effect.works, message)
	r.CrashSafe.keepWorst(effect.crashSafe, message)
}
