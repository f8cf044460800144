package provisioning

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Input is an event for the state machine. An input that does not fit the state changes nothing.
type Input interface{ input() }

// Inputs before the driver is called.
type (
	// Planned: the claim needs a volume, and the plan, the secret and the source are ready.
	Planned struct{ Plan *Plan }
	// Ignored: this driver cannot provision the claim. Source is the data source of a populator; nil if the StorageClass
	// does not exist.
	Ignored struct {
		Claim  *corev1.PersistentVolumeClaim
		Source *PopulatorSource
	}
	// NotNeeded: the claim is bound, deleted, or needs no volume of this driver.
	NotNeeded struct{}
	// Recorded: a Lease has the operation. Unprotected reports that it cannot be recorded, and that the driver is called
	// nevertheless.
	Recorded struct{ Unprotected bool }
	// Withdrawn: the call is cancelled before it is sent.
	Withdrawn struct {
		// Deprecated: Changed has no effect; the next attempt makes a new plan in any case.
		Changed bool
	}
	// Recovered: an earlier process has not finished the operation. PV is the name of its PersistentVolume; empty if it
	// does not exist. Unprotected reports that the operation cannot be recorded.
	Recovered struct {
		Plan        *Plan
		PV          string
		Unprotected bool
		Progress    Progress
		Takeover    Takeover
	}
)

// Inputs about calls.
type (
	// Observed: the claim of an open operation was read. An Unsaved operation gets this input instead
	// of PVRefused if its class was corrected, and is open again.
	Observed struct {
		Standing Standing
		// Plan is what a living claim asks for now; nil if no plan can be made. Err is set if that is so although the
		// recorded request is not wanted any more.
		Plan *Plan
		Err  error
		// NodeGone reports that SelectedNode does not exist.
		SelectedNode string
		NodeGone     bool
		// Changed reports that the content of the class is not the recorded one or, for a living claim, that of the
		// VolumeAttributesClass or the selected node.
		Changed bool

		topology topologyState
	}
	// Retried: the secret and the source are ready for the call of PrepareCall.
	Retried struct {
		Plan              *Plan
		Replaces, Changed bool
	}
	// Abandoned: the operation must end although its volume may exist.
	Abandoned struct {
		Reason ReportReason
		Cause  string
	}
	// Created: the driver has created the volume.
	Created struct {
		PV     *corev1.PersistentVolume
		Handle string
	}
	// Failed: an attempt has failed. Call is nil if the driver was not called.
	Failed struct {
		Claim *corev1.PersistentVolumeClaim
		Err   error
		Call  *Call
		// Deleted reports that the operation is orphaned; see IsOrphaned.
		Deleted bool
		// SecretVersion is the resource version of the provisioner secret; empty for none.
		SecretVersion string
	}
	// Interrupted: the worker has panicked.
	Interrupted struct{}
	// Stuck: the request of an earlier process must not be sent again.
	Stuck struct{ Cause string }
	// OperationEnded: an administrator has ended the operation, or another process continues it.
	OperationEnded struct{ ByAdministrator bool }
	// NodeUnset: the selected node was removed from the claim. If Removed is false, another node is selected.
	NodeUnset struct{ Removed bool }
)

// Inputs about the PersistentVolume.
type (
	// PVExists: the PersistentVolume of the operation exists. Claim is the current version of the claim; nil if it does
	// not exist.
	PVExists struct {
		Name  string
		Claim *corev1.PersistentVolumeClaim
		// Retained reports that it was saved with Retain because the operation is unattended.
		Retained bool
		// Orphaned reports that it was saved for a claim that has no use for it.
		Orphaned bool
	}
	// PVRefused: the API server has not accepted the PersistentVolume. Unwanted reports that the claim is deleted and the
	// reclaim policy is Delete. Invalid reports that no retry can succeed.
	PVRefused struct {
		Err               error
		Unwanted, Invalid bool
		// Orphaned is the result of IsOrphaned.
		Orphaned bool
	}
	// VolumeInUse: the volume is withheld, which means that it is neither saved nor deleted. It belongs to
	// another PersistentVolume, or it is unusable and may hold older data. The same goes for the directory
	// of an orphaned operation. If outcome.Slow reports true for Err, a living claim is Blocked.
	VolumeInUse struct {
		Err error
		// SecretVersion is the resource version of the provisioner secret; empty for none.
		SecretVersion string
	}
	// VolumeExtra: another process has created a volume for the claim, and its PersistentVolume exists.
	VolumeExtra struct{ Err error }
	// VolumeDeleted: DeleteVolume was called for the volume of the operation. A non-nil Err means that the volume still
	// exists.
	VolumeDeleted struct{ Err error }
)

// PopulatorSource is a data source that a populator handles.
type PopulatorSource struct{ Kind, Name string }

func (Planned) input()        {}
func (Ignored) input()        {}
func (NotNeeded) input()      {}
func (Recorded) input()       {}
func (Observed) input()       {}
func (Abandoned) input()      {}
func (Withdrawn) input()      {}
func (Recovered) input()      {}
func (Retried) input()        {}
func (Created) input()        {}
func (Failed) input()         {}
func (Interrupted) input()    {}
func (Stuck) input()          {}
func (OperationEnded) input() {}
func (NodeUnset) input()      {}
func (PVExists) input()       {}
func (PVRefused) input()      {}
func (VolumeInUse) input()    {}
func (VolumeExtra) input()    {}
func (VolumeDeleted) input()  {}

// Action is an action of the controller. The actions of a step are carried out in their order. The result of
// RecordOperation, PrepareCall, CreateVolume, SavePV, DeleteVolume and UnsetNode is the next Input; each of these is
// the last action of its step.
//
//sumtype:decl
type Action interface{ action() }

// The actions.
type (
	// RecordOperation writes the operation to a Lease. WithdrawOperation cancels that, and EndOperation removes the
	// operation from its Lease.
	RecordOperation   struct{}
	WithdrawOperation struct{}
	EndOperation      struct {
		// HoldUntil is until when the record stays and holds back the deletion of the volume; zero for not at all.
		HoldUntil time.Time
	}
	// PrepareCall gets the secret and the source ready for a further call. Replaces reports that the request differs from
	// the recorded one, and Changed that the class or the node does, so that the backoff starts again.
	PrepareCall struct {
		Plan              *Plan
		Replaces, Changed bool
	}
	// Report tells the administrator to look for a volume: with the event, an error line and a counter.
	Report struct {
		Plan   *Plan
		Reason ReportReason
		Event  Event
	}
	// CreateVolume calls the driver.
	CreateVolume struct{}
	// SavePV creates the PersistentVolume.
	SavePV struct{}
	// DeleteVolume deletes a volume without a PersistentVolume. Extra reports that the claim has another volume.
	DeleteVolume struct{ Extra bool }
	// UnsetNode removes the selected node from the claim if it is still this one.
	UnsetNode struct{ Node string }
	// ReleaseSource removes the finalizer from the source snapshot if no other claim needs it.
	ReleaseSource struct{ Plan *Plan }
	// RecordEvent records an event on the claim.
	RecordEvent struct{ Event Event }
	// Requeue adds the claim to the queue again.
	Requeue struct {
		Delay Delay
		// After is the delay for DelayExactly; zero for none.
		After time.Duration
	}
)

// Delay is the kind of delay before a claim is processed again.
type Delay int

const (
	// DelayBackoff is the exponential backoff of failures.
	DelayBackoff Delay = iota
	// DelayBusy is the backoff for a busy driver, which grows more slowly.
	DelayBusy
	// DelayExactly is a fixed delay.
	DelayExactly
)

func (RecordOperation) action()   {}
func (WithdrawOperation) action() {}
func (EndOperation) action()      {}
func (CreateVolume) action()      {}
func (PrepareCall) action()       {}
func (Report) action()            {}
func (SavePV) action()            {}
func (DeleteVolume) action()      {}
func (UnsetNode) action()         {}
func (ReleaseSource) action()     {}
func (RecordEvent) action()       {}
func (Requeue) action()           {}
