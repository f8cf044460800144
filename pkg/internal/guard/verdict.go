package guard

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Action is what happens to a volume and its PersistentVolume.
type Action int

// The actions. Those that begin with Await are the ways of waiting.
const (
	// Delete: no guard holds the volume.
	Delete Action = iota
	// Ignore: the PersistentVolume does not ask this driver for a deletion.
	Ignore
	// AwaitDelay: the volume waits for a delete delay, as intended.
	AwaitDelay
	// AwaitUser: the volume waits, as intended, for as long as somebody wants its data.
	AwaitUser
	// AwaitCluster: the volume waits for an object that should soon be gone, such as a VolumeAttachment.
	AwaitCluster
	// AwaitSidecar: the volume waits for other work of the sidecar. That is normal for a few seconds.
	AwaitSidecar
	// Keep: the PersistentVolume is removed without DeleteVolume, because a twin has the data and will not delete it.
	// That decision is final, also if the twin goes first.
	Keep
	// HandOver: the PersistentVolume is removed without DeleteVolume, and a twin deletes the data later.
	HandOver
)

// Verdict is the result of Judge. The zero value lets the volume be deleted.
type Verdict struct {
	// Cause is why a guard holds the volume; nil for Delete.
	Cause error
	// Action and Reason are those in the row of the guard, unless its function sets them. Reason is API: the commands
	// explain and status print it.
	Action Action
	Reason string
	// Guard is the first guard that holds the volume, and Passed the number of guards before it.
	Guard  provisioning.Check
	Passed int

	// Warns reports that the administrator should know: a wait gets a Warning, and Keep gets a report.
	Warns bool
	// Failing reports that the wait counts as a failed deletion, because somebody has to repair its cause.
	Failing bool
	// MayBeDeleting reports that an earlier process may have called DeleteVolume before the cause of the wait arose.
	MayBeDeleting bool
	// Until is when the wait ends by itself; zero if that is unknown.
	Until time.Time

	// The following say what holds the volume, if it is one of these. A twin may be held by one of the others in turn.
	Twin       *Twin
	Claim      *corev1.PersistentVolumeClaim
	Attachment *storagev1.VolumeAttachment
	// Operation reports that it is the CreateVolume operation of the volume.
	Operation bool
}

// Waits reports whether the volume is deleted later, unless something changes.
func (v Verdict) Waits() bool {
	return v.Action == AwaitDelay || v.Action == AwaitUser || v.Action == AwaitCluster || v.Action == AwaitSidecar
}

// InOwnDelay reports whether the volume waits for its own delete delay, and not for that of a twin.
func (v Verdict) InOwnDelay() bool { return v.Action == AwaitDelay && v.Twin == nil }
