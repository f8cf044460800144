package deleteguard

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Action is what the deleter does with a PersistentVolume (PV) and its volume.
type Action int

// The actions. Those that begin with Await are the ways of waiting.
const (
	// Delete means that all guards, which are the conditions for DeleteVolume, are met.
	Delete Action = iota
	// Ignore means that the PV doesn't ask this driver for a deletion.
	Ignore
	// AwaitDelay means that the volume waits for a delete delay, as intended.
	AwaitDelay
	// AwaitUser means that the volume waits, as intended, for as long as somebody wants its data.
	AwaitUser
	// AwaitCluster means waiting for an object that should soon be gone, such as a VolumeAttachment.
	AwaitCluster
	// AwaitSidecar means waiting for other work of the sidecar, which is normal for a few seconds.
	AwaitSidecar
	// Keep means that the PV is removed without DeleteVolume, usually because another volume, called a
	// twin, has the data and won't delete it. The decision is final, even if the twin is removed first.
	Keep
	// HandOver means that the PV is removed without DeleteVolume, and a twin deletes the data later.
	HandOver
)

// Verdict is the result of Judge. The zero value lets the volume be deleted.
type Verdict struct {
	// Cause is why a guard blocks the deletion. It is nil for Delete.
	Cause error
	// Action is the blocking guard's default action, unless the guard has chosen another.
	Action Action
	// Reason names the cause in CamelCase. It is API, because the commands explain and status print it.
	Reason string
	// Guard is the first guard that blocks the deletion.
	Guard provisioning.Check
	// Passed is the number of guards that come before Guard.
	Passed int

	// Warns reports that the administrator should know. A wait then gets a Warning event, and Keep
	// gets a report that the volume may have leaked.
	Warns bool
	// Failing reports that the wait counts as a failed deletion, because somebody has to repair its cause.
	Failing bool
	// MayBeDeleting reports that an earlier process may have called DeleteVolume before the wait began.
	MayBeDeleting bool
	// Until is when the wait ends by itself, or zero if that is unknown.
	Until time.Time

	// The remaining fields identify what blocks the deletion, if that is a twin, a PVC, a
	// VolumeAttachment or an operation. A twin may itself be blocked by one of the other three.
	Twin       *Twin
	Claim      *corev1.PersistentVolumeClaim
	Attachment *storagev1.VolumeAttachment
	// Operation reports that the volume's CreateVolume calls, or their Lease, block the deletion.
	Operation bool
}

// Waits reports whether the volume is deleted later, unless something changes.
func (v Verdict) Waits() bool {
	return v.Action == AwaitDelay || v.Action == AwaitUser || v.Action == AwaitCluster || v.Action == AwaitSidecar
}

// InOwnDelay reports whether the volume waits for its own delete delay, and not for that of a twin.
func (v Verdict) InOwnDelay() bool { return v.Action == AwaitDelay && v.Twin == nil }
