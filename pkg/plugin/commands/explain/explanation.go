package explain

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
)

// ErrNoObject means that the claim or PersistentVolume to explain does not exist.
var ErrNoObject = errors.New("not found")

// Answer is what the controller would do now for an object. The values are API.
type Answer string

// The answers for claims and PersistentVolumes.
const (
	// AnswerCreate means that CreateVolume is called.
	AnswerCreate Answer = "create"
	// AnswerResume means that CreateVolume is called again, because an earlier call for the claim
	// has not led to a PersistentVolume yet.
	AnswerResume Answer = "resume"
	// AnswerContend means that this node contends with others for the claim, and the winner calls
	// CreateVolume.
	AnswerContend Answer = "contend"
	// AnswerRefuse means that the attempt fails before the driver is called.
	AnswerRefuse Answer = "refuse"
	// AnswerNothing means that nothing is done now, or that the object belongs to another driver.
	AnswerNothing Answer = "nothing"
	// AnswerDelete means that DeleteVolume is called.
	AnswerDelete Answer = "delete"
	// AnswerWait means that DeleteVolume is called once the volume is detached, its delete delay is
	// over, and the record of its creation is cleared.
	AnswerWait Answer = "wait"
	// AnswerNoDriver means that nothing is done until the driver is connected.
	AnswerNoDriver Answer = "noDriver"

	// answerRebind means that the claim gets the volume of an earlier claim with the same name, and
	// the driver is not called.
	answerRebind Answer = "rebind"
	// answerUnknown means that the caller is not allowed to read what the controller reads.
	answerUnknown Answer = "unknown"
)

// Explanation is what the controller would do now for an object, and why.
type Explanation struct {
	Answer Answer
	// Status says whether the object makes progress.
	Status Status
	// Cause is the most specific reason for the Status. It is empty if there is none.
	Cause string
	// Checks are in the order in which the controller runs them.
	Checks []Check
	// LastFailure is the newest warning about the object's provisioning or deletion, or nil.
	LastFailure *waits.Failure
	// Notes are sentences about what happens before and after the call, and about what else may
	// keep the object waiting.
	Notes []string

	// shortNotes are the Notes that the table shows even without -o wide. They are about this object
	// in particular, while the other Notes describe the ordinary procedure.
	shortNotes []string
	// refusal is the part of a refusal's cause that the sidecar's event would have too; see refuse.
	refusal string
	// wait is why the object waits, as the command status reports it. It is zero if the object waits
	// for nothing.
	wait waits.Wait
	// needsNoAttentionYet means that Status is StatusBlocked because of a wait that doesn't count as
	// stuck so far.
	needsNoAttentionYet bool
	// isBoundWithProblem means that the PVC is bound, and Cause says what is wrong nevertheless.
	isBoundWithProblem bool
	// hasNearMiss means that Cause begins with a PersistentVolume that nearly fits the PVC, or says
	// that none is Available for a class without a provisioner.
	hasNearMiss bool
	// isFailureMisleading means that LastFailure would distract from the real cause.
	isFailureMisleading bool
	// selectedNode is the selected node of a claim. It is empty if there is none.
	selectedNode string
	// clock is the clock of the Explainer.
	clock *cluster.ServerClock
}

// ClaimExplanation is the Explanation of a claim.
type ClaimExplanation struct {
	Explanation
	// Claim is the explained claim. It must not be modified.
	Claim *corev1.PersistentVolumeClaim
	// Plan has the CreateVolume request. It is nil if no call is planned, and must not be modified.
	Plan *provisioning.Plan
	// SourceFinalizer is the finalizer that Plan.Source must have before the call. It is empty if
	// none is needed.
	SourceFinalizer string
	// SourceProtected reports that Plan.Source already has that finalizer.
	SourceProtected bool

	// record is the recorded CreateVolume operation that the claim waits for, or nil.
	record *operations.Record
	// rebindDecision says whether the claim gets the volume of an earlier claim with the same name.
	rebindDecision rebind.Decision
	// namespaceErr is the error from reading the claim's namespace. With an error, rebindDecision is
	// not final.
	namespaceErr error
	// awaitsPod means that nothing is retried until the scheduler selects a node for a pod.
	awaitsPod bool
	// onDeletion is what happens to the volume when the claim is deleted. It is nil unless the claim
	// is bound.
	onDeletion *retention.Fate
}

// needsSourceFinalizer reports whether the data source gets a finalizer before the call.
func (e *ClaimExplanation) needsSourceFinalizer() bool {
	return e.SourceFinalizer != "" && !e.SourceProtected
}

// addNotef adds a note that the table about one object shows even without -o wide.
func (e *Explanation) addNotef(format string, args ...any) {
	note := fmt.Sprintf(format, args...)
	e.Notes = append(e.Notes, note)
	e.shortNotes = append(e.shortNotes, note)
}

// addWideNotef adds a note that the table shows only with -o wide. JSON and YAML always have it.
func (e *Explanation) addWideNotef(format string, args ...any) {
	e.Notes = append(e.Notes, fmt.Sprintf(format, args...))
}
