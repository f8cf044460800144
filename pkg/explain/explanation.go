package explain

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// ErrNoObject means that the claim or PersistentVolume to explain does not exist.
var ErrNoObject = errors.New("not found")

// Answer is what the controller would do now for an object. The values are API.
type Answer string

// The answers for claims and PersistentVolumes.
const (
	// AnswerCreate: CreateVolume is called.
	AnswerCreate Answer = "create"
	// AnswerResume: CreateVolume is called again, because an operation for the claim is outstanding.
	AnswerResume Answer = "resume"
	// AnswerContend: this node contends with others for the claim, and the one that wins calls CreateVolume.
	AnswerContend Answer = "contend"
	// AnswerRefuse: the attempt fails before the driver is called.
	AnswerRefuse Answer = "refuse"
	// AnswerNothing: nothing is done now, or the object belongs to another driver.
	AnswerNothing Answer = "nothing"
	// AnswerDelete: DeleteVolume is called.
	AnswerDelete Answer = "delete"
	// AnswerWait: DeleteVolume is called when the volume is detached, its delete delay is over, and its record is cleared.
	AnswerWait Answer = "wait"
	// AnswerNoDriver: nothing is done until the driver is connected.
	AnswerNoDriver Answer = "noDriver"

	// answerUnknown: the caller may not read what the controller reads.
	answerUnknown Answer = "unknown"
)

// Result is the result of a check. The values are API.
type Result string

// The results. NotReached is for checks after the one that failed, Unknown for what cannot be read.
const (
	CheckPassed     Result = "passed"
	CheckFailed     Result = "failed"
	CheckNotReached Result = "notReached"
	CheckUnknown    Result = "unknown"
)

// The stages of a check. The values are API.
const (
	stageOperation   = "operation"   // whether a CreateVolume operation is outstanding
	stageEligibility = "eligibility" // whether the object is for this driver and needs a call now
	stageNode        = "node"        // node deployment: whether this node serves the claim
	stageResume      = "resume"      // whether that operation can be continued
	stageRequest     = "request"     // whether the request to the driver can be made
	stageCluster     = "cluster"     // what the controllers do not check, such as whether a secret exists
)

// Check is one of the conditions for a call of the driver.
type Check struct {
	// Stage groups checks. Type identifies the check, in CamelCase, and Name is its condition as text.
	Stage, Type, Name string
	Result            Result
	// Cause is why the check failed or its result is unknown; empty otherwise.
	Cause string
}

// Explanation is what the controller would do now for an object, and why.
type Explanation struct {
	Answer Answer
	// Status is how the object fares, and Cause the most specific reason for it; empty for none.
	Status Status
	Cause  string
	// Checks are in the order in which the controller runs them.
	Checks []Check
	// LastFailure is the newest warning about its provisioning or deletion, nil if there is none.
	LastFailure *Failure
	// Notes are sentences about what happens before and after the call, and what else may keep the object waiting.
	Notes []string

	// wait is what the command status says of the object; zero if it waits for nothing. patient means that the Status is
	// StatusBlocked because of a wait that needs no attention yet.
	wait    waits.Wait
	patient bool
	// boundBut means that Cause is what is wrong although the PVC is bound. hasNearMiss means that it
	// begins with a PersistentVolume that nearly fits, and hidesFailure that LastFailure would mislead.
	boundBut, hasNearMiss, hidesFailure bool
	// clock is that of the Explainer.
	clock *serverclock.Clock

	node string   // the selected node of a claim
	told []string // the Notes that are about this object, not about the ordinary course of things
}

// Failure is the newest Warning event of an object.
type Failure struct {
	// Reason and Message are those of the event. Count is how many times it was recorded, Last the time of the last one.
	Reason, Message string
	Count           int32
	Last            time.Time
}

// ClaimExplanation is the Explanation of a claim.
type ClaimExplanation struct {
	Explanation
	// Claim is the explained claim. Read-only.
	Claim *corev1.PersistentVolumeClaim
	// Plan has the CreateVolume request; nil if the driver would not be called. Read-only.
	Plan *provisioning.Plan
	// SourceFinalizer is added to Plan.Source before the call; empty for none. SourceProtected reports that it is there already.
	SourceFinalizer string
	SourceProtected bool

	record *operations.Record // of the operation that is explained; nil for none

	rebind       rebind.Decision
	namespaceErr error // why that decision is not final

	// awaitsPod means that nothing is retried until the scheduler selects a node.
	awaitsPod bool

	fate *retention.Fate // nil unless the claim is bound
}

// addStage adds the checks of a stage with the result CheckNotReached.
func (e *Explanation) addStage(stage string, checks ...provisioning.Check) {
	for _, check := range checks {
		e.Checks = append(e.Checks, Check{Stage: stage, Type: check.Type, Name: check.Statement, Result: CheckNotReached})
	}
}

// passUntil lets the checks pass in their order, until the one of that type, which fails. An empty type lets all pass.
func (e *Explanation) passUntil(checkType, cause string) {
	for i := range e.Checks {
		switch check := &e.Checks[i]; {
		case check.Type == checkType:
			check.Result, check.Cause = CheckFailed, cause
			return
		case check.Result == CheckNotReached:
			check.Result = CheckPassed
		}
	}
}

func (e *Explanation) passAll() { e.passUntil("", "") }

// addObserved adds a check of the cluster's state. cause is empty if it passed.
func (e *Explanation) addObserved(checkType, name string, result Result, cause string) {
	e.Checks = append(e.Checks, Check{Stage: stageCluster, Type: checkType, Name: name, Result: result, Cause: cause})
}

// doubt makes the result of a check unknown if it has passed.
func (e *Explanation) doubt(checkType, cause string) {
	for i, check := range e.Checks {
		if check.Type == checkType && check.Result == CheckPassed {
			e.Checks[i].Result, e.Checks[i].Cause = CheckUnknown, cause
		}
	}
}

// rephrase replaces the cause of a check if it has failed.
func (e *Explanation) rephrase(checkType, cause string) {
	for i, check := range e.Checks {
		if check.Type == checkType && check.Result == CheckFailed {
			e.Checks[i].Cause = cause
		}
	}
}

// firstCause returns the cause of the first check with that result, "" for none.
func (e *Explanation) firstCause(result Result) string {
	if i := slices.IndexFunc(e.Checks, func(c Check) bool { return c.Result == result }); i >= 0 {
		return e.Checks[i].Cause
	}
	return ""
}

// failed reports whether the check of that type failed.
func (e *Explanation) failed(checkType string) bool {
	return slices.ContainsFunc(e.Checks, func(c Check) bool { return c.Type == checkType && c.Result == CheckFailed })
}

// tellf adds a note that the short output has too.
func (e *Explanation) tellf(format string, args ...any) {
	e.notef(format, args...)
	e.told = append(e.told, e.Notes[len(e.Notes)-1])
}

func (e *Explanation) notef(format string, args ...any) {
	e.Notes = append(e.Notes, fmt.Sprintf(format, args...))
}
