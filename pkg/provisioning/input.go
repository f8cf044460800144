package provisioning

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
)

// Input is something that has happened to a PersistentVolumeClaim or to its operation, which
// consists of all CreateVolume calls for that claim. Machine.Step responds to it with a new state
// and with actions. An input that does not fit the current state changes nothing.
type Input interface{ input() }

// These inputs arrive before the driver is called.
type (
	// Planned means that the claim needs a volume, and its plan, Secret and data source are ready.
	Planned struct{ Plan *Plan }

	// Ignored means that this driver cannot provision the claim.
	Ignored struct {
		Claim *corev1.PersistentVolumeClaim
		// Source is the data source that a volume populator handles. It is nil if the claim is
		// ignored because its StorageClass does not exist.
		Source *PopulatorSource
	}

	// NotNeeded means that the claim is bound, is deleted, or needs no volume from this driver.
	NotNeeded struct{}

	// Recorded means that the operation is stored in a Lease. If Unprotected is set, it could not
	// be stored, and goes ahead without protection against a crash.
	Recorded struct{ Unprotected bool }

	// Withdrawn means that the call was canceled before it was sent.
	Withdrawn struct {
		// Orphaned reports that the API server has shown that the claim no longer needs the volume.
		// The cache may not show that yet.
		Orphaned bool
	}

	// Recovered means that an earlier process has left the record of an operation behind.
	Recovered struct {
		Plan *Plan
		// PV is the name of the operation's PersistentVolume, or empty if that does not exist.
		PV string
		// Unprotected reports that the operation cannot be recorded in a Lease.
		Unprotected bool
		Progress    Progress
		Takeover    Takeover
	}
)

// These inputs are about CreateVolume calls and their retries.
type (
	// Observed means that the claim of an open operation has been read again. An operation is open
	// once a call has ended without a final answer, so that its volume may exist.
	//
	// An operation in the state Unsaved gets this input instead of PVRefused if its StorageClass has
	// changed. The operation is then open again.
	Observed struct {
		Standing Standing
		// Plan is what the claim asks for now, if Standing is Living and a plan can be made.
		Plan *Plan
		// Err is why no plan can be made. It is set only if the recorded request is unwanted too.
		Err          error
		SelectedNode string
		// NodeGone reports that SelectedNode does not exist.
		NodeGone bool
		// Changed reports that the content of the StorageClass differs from the recorded one. If
		// Standing is Living, a changed VolumeAttributesClass or selected node counts too.
		Changed bool
		// HistoryLost reports that nobody can tell whether the PersistentVolume has existed, and that
		// the claim may have had the volume; see Operation.MayHaveBeenBound.
		HistoryLost bool

		topology topologyState
		// WithClass sets these two fields.
		classMissing bool
		mountOptions []string
	}

	// Retried is the result of a successful PrepareCall. Its fields are explained there.
	Retried struct {
		Plan     *Plan
		Replaces bool
		Changed  bool
	}

	// Abandoned means that the operation must end although its volume may exist.
	Abandoned struct {
		Reason ReportReason
		Cause  string
	}

	// Created means that the driver has created the volume.
	Created struct {
		PV     *corev1.PersistentVolume
		Handle string
	}

	// Failed means that an attempt to provision the claim has failed.
	Failed struct {
		Claim *corev1.PersistentVolumeClaim
		Err   error
		// Call is nil if the driver was not called.
		Call *Call
		// Deleted reports that the operation is orphaned, which means that the claim no longer
		// needs the volume. Despite the name, that includes a bound claim (see IsOrphaned).
		Deleted bool
		// SecretVersion is the resource version of the provisioner Secret, if there is one.
		SecretVersion string
	}

	// Interrupted means that the worker has panicked.
	Interrupted struct{}

	// Stuck means that the request of an earlier process must not be sent again for now.
	Stuck struct{ Cause string }

	// OperationEnded means that an administrator ended the operation, or another process took it over.
	OperationEnded struct{ ByAdministrator bool }

	// NodeUnset is the result of UnsetNode. Removed is false if the claim no longer named that
	// node, or could not be updated.
	NodeUnset struct{ Removed bool }
)

// These inputs are about saving the PersistentVolume.
type (
	// PVExists means that the PersistentVolume of the operation exists.
	PVExists struct {
		Name string
		// Claim is the current version of the claim, or nil if it does not exist.
		Claim *corev1.PersistentVolumeClaim
		// Retained reports that the PersistentVolume was saved with the reclaim policy Retain,
		// because another provisioner may have served the claim (see Progress.Unattended).
		Retained bool
		// Orphaned reports that the PersistentVolume was saved for a claim that no longer needs it.
		Orphaned bool
	}

	// PVRefused means that the API server has not accepted the PersistentVolume.
	PVRefused struct {
		Err error
		// Unwanted reports that the claim is deleted and the reclaim policy is Delete.
		Unwanted bool
		// Invalid reports that no retry can succeed.
		Invalid bool
		// Orphaned reports that the claim no longer needs the volume (see IsOrphaned).
		Orphaned bool
	}

	// VolumeInUse means that the volume must be neither saved nor deleted. Either it belongs to
	// another PersistentVolume, or it is unusable and may hold older data. If the claim no longer
	// needs the volume, it is enough that another PersistentVolume has the same directory, or that the
	// volume has had a PersistentVolume that somebody has removed.
	VolumeInUse struct {
		// Err is the cause. If it is outcome.Slow, a claim that still needs a volume becomes Blocked.
		Err error
		// SecretVersion is the resource version of the provisioner Secret, if there is one.
		SecretVersion string
	}

	// VolumeExtra means that another process has saved a different volume for the claim.
	VolumeExtra struct{ Err error }

	// VolumeDeleted is the result of DeleteVolume. If Err is not nil, the volume may still exist.
	VolumeDeleted struct{ Err error }
)

// WithClass returns the input with what the machine must know about the claim's current StorageClass.
// class is nil if it is missing, or names another provisioner.
func (in Observed) WithClass(class *storagev1.StorageClass) Observed {
	in.classMissing = class == nil
	if class != nil {
		in.mountOptions = class.MountOptions
	}
	return in
}

// PopulatorSource is a data source that a volume populator handles.
type PopulatorSource struct {
	Kind string
	Name string
}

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

// Action is something that the controller must do after a step of the state machine. Actions are
// carried out in order. RecordOperation, PrepareCall, CreateVolume, SavePV, DeleteVolume and
// UnsetNode each have a result, which is the next Input, so they come last in their step.
//
//sumtype:decl
type Action interface{ action() }

// These are the actions that the state machine can ask for.
type (
	// RecordOperation writes the operation to a Lease.
	RecordOperation struct{}

	// WithdrawOperation cancels RecordOperation before the first call.
	WithdrawOperation struct{}

	// EndOperation removes the operation from its Lease.
	EndOperation struct {
		// HoldUntil, if set, keeps the record until that time, which delays the volume's deletion.
		HoldUntil time.Time
	}

	// PrepareCall gets the Secret and the data source ready for another call.
	PrepareCall struct {
		Plan *Plan
		// Replaces reports that the request differs from the recorded one.
		Replaces bool
		// Changed reports that the StorageClass, the VolumeAttributesClass or the selected node has
		// changed, which resets the backoff.
		Changed bool
	}

	// Report asks the administrator to look for a volume, with an event, a log message and metrics.
	Report struct {
		Plan   *Plan
		Reason ReportReason
		Event  Event
	}

	// CreateVolume calls the driver.
	CreateVolume struct{}

	// SavePV creates the PersistentVolume.
	SavePV struct{}

	// DeleteVolume deletes a volume that has no PersistentVolume. Extra reports that the claim has
	// another volume.
	DeleteVolume struct{ Extra bool }

	// UnsetNode removes the selected node from the claim, if the claim still names this node.
	UnsetNode struct{ Node string }

	// ReleaseSource removes the finalizer from the source snapshot if no other claim needs it.
	ReleaseSource struct{ Plan *Plan }

	// RecordEvent records an event on the claim.
	RecordEvent struct{ Event Event }

	// Requeue adds the claim to the queue again.
	Requeue struct {
		Delay Delay
		// After is the delay for DelayExactly. Zero requeues the claim immediately.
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
