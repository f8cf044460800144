package explain

import (
	"context"
	"errors"
	"net/url"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file maintains the list of checks in an Explanation. The checks of the controllers are first
// added as not reached. Once their outcome is known, failAt or passAll sets the results.

// Result is the result of a check. The values are API.
type Result string

// The results of a check. CheckNotReached is for the checks after the one that failed, and for
// skipped ones. CheckUnknown is for those that depend on something that cannot be read.
const (
	CheckPassed     Result = "passed"
	CheckFailed     Result = "failed"
	CheckNotReached Result = "notReached"
	CheckUnknown    Result = "unknown"
)

// The stages by which checks are grouped. The values are API.
const (
	stageOperation   = "operation"   // Is a CreateVolume operation in flight?
	stageEligibility = "eligibility" // Is the object for this driver, and does it need a call now?
	stageNode        = "node"        // In node deployment, does this node serve the claim?
	stageResume      = "resume"      // Can the operation in flight be continued?
	stageRequest     = "request"     // Can the request to the driver be made?
	stageCluster     = "cluster"     // The controllers don't check these, such as whether a Secret exists.
)

// Check is one of the conditions for a call of the driver.
type Check struct {
	// Stage is the group that the check belongs to.
	Stage string
	// Type identifies the check, in CamelCase.
	Type string
	// Name is the condition as text.
	Name   string
	Result Result
	// Cause is why the check failed or its result is unknown. Otherwise it is empty.
	Cause string
}

// addStage adds the checks of a stage with the result CheckNotReached.
func (e *Explanation) addStage(stage string, checks ...provisioning.Check) {
	for _, check := range checks {
		e.Checks = append(e.Checks, Check{
			Stage:  stage,
			Type:   check.Type,
			Name:   check.Statement,
			Result: CheckNotReached,
		})
	}
}

// addClusterCheck adds a check that the controllers don't make, together with its result. cause is
// empty if the check passed.
func (e *Explanation) addClusterCheck(checkType, name string, result Result, cause string) {
	e.Checks = append(e.Checks, Check{
		Stage:  stageCluster,
		Type:   checkType,
		Name:   name,
		Result: result,
		Cause:  cause,
	})
}

// failAt marks the check of that type as failed, and the checks before it as passed unless they
// have a result already. If no check has that type, as with an empty type, no check fails.
func (e *Explanation) failAt(checkType, cause string) {
	for i := range e.Checks {
		check := &e.Checks[i]
		if check.Type == checkType {
			check.Result = CheckFailed
			check.Cause = cause
			return
		}
		if check.Result == CheckNotReached {
			check.Result = CheckPassed
		}
	}
}

// refuseAt is failAt for a check at which the sidecar gives up the attempt before it calls the driver.
func (e *Explanation) refuseAt(checkType, cause string) {
	e.failAt(checkType, cause)
	e.refuse(cause)
}

// refuse sets the answer AnswerRefuse, and notes the cause by which an event can confirm it.
func (e *Explanation) refuse(cause string) {
	e.Answer = AnswerRefuse

	// The sidecar may be of a release that spells commands differently, so they are left out.
	e.refusal = cause
	if commands := hint.FindCommands(cause); len(commands) > 0 {
		e.refusal = cause[:commands[0][0]]
	}
}

// passAll marks every check that has no result yet as passed.
func (e *Explanation) passAll() {
	e.failAt("", "")
}

// skip marks the checks as not reached, because the program that serves the driver doesn't make them.
func (e *Explanation) skip(checks []provisioning.Check) {
	for i, check := range e.Checks {
		if slices.ContainsFunc(checks, func(skipped provisioning.Check) bool { return skipped.Type == check.Type }) {
			e.Checks[i].Result = CheckNotReached
		}
	}
}

// downgradeToUnknown changes the result of a check from passed to unknown. It leaves any other
// result alone.
func (e *Explanation) downgradeToUnknown(checkType, cause string) {
	for i := range e.Checks {
		check := &e.Checks[i]
		if check.Type == checkType && check.Result == CheckPassed {
			check.Result = CheckUnknown
			check.Cause = cause
		}
	}
}

// replaceFailureCause replaces the cause of a check if that check has failed.
func (e *Explanation) replaceFailureCause(checkType, cause string) {
	for i := range e.Checks {
		check := &e.Checks[i]
		if check.Type == checkType && check.Result == CheckFailed {
			check.Cause = cause
		}
	}
}

// hasFailed reports whether the check of that type failed.
func (e *Explanation) hasFailed(checkType string) bool {
	return slices.ContainsFunc(e.Checks, func(check Check) bool {
		return check.Type == checkType && check.Result == CheckFailed
	})
}

// firstCause returns the cause of the first check with that result, or "" if there is none.
func (e *Explanation) firstCause(result Result) string {
	for _, check := range e.Checks {
		if check.Result == result {
			return check.Cause
		}
	}
	return ""
}

// causeOf returns the cause of the check of that type, or "" if there is none.
func (e *Explanation) causeOf(checkType string) string {
	for _, check := range e.Checks {
		if check.Type == checkType {
			return check.Cause
		}
	}
	return ""
}

// isReadError reports whether err means that an object could not be read, so that the result of a
// check is unknown. A missing object is not such an error.
func isReadError(err error) bool {
	if err == nil || apierrors.IsNotFound(err) {
		return false
	}

	_, isUnreachable := errors.AsType[*url.Error](err)
	isInterrupted := errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
	return apierr.Answered(err) || isUnreachable || isInterrupted
}
