package guard

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Action is what happens to a volume and its PersistentVolume.
type Action int

// The actions.
const (
	// Delete: no guard holds the volume.
	Delete Action = iota
	// Ignore: the PersistentVolume does not ask this driver for a deletion.
	Ignore
	// AwaitDelay: the volume waits for its delete delay, or for that of another volume with its data.
	AwaitDelay
	// AwaitCluster: the volume waits until a claim, a VolumeAttachment or another PersistentVolume has gone.
	AwaitCluster
	// AwaitSidecar: the volume waits for other work of the sidecar, such as a CreateVolume operation.
	AwaitSidecar
	// Keep: another PersistentVolume with the reclaim policy Retain has the data. This one is removed without
	// DeleteVolume, also if the other one goes first.
	Keep
	// HandOver: the PersistentVolume is removed without DeleteVolume, and another one deletes the directory later.
	HandOver
)

// Verdict is the result of Judge. The zero value lets the volume be deleted.
type Verdict struct {
	Action Action
	// Guard is the first guard that holds the volume, and Cause why it does. Both are zero for Delete.
	Guard provisioning.Check
	Cause error
	// Passed is the number of guards before that one.
	Passed int
	// Failing reports that the wait counts as a failed deletion, because somebody may have to end it.
	Failing bool
	// MayBeDeleting reports that the cause of the wait may be younger than an earlier DeleteVolume call, on which the
	// driver could still be working. After any other wait, no such call is to be expected.
	MayBeDeleting bool
	// Until is the end of the volume's own delete delay, if it waits for that.
	Until time.Time
	// Holder is the PersistentVolume that has the data, for Keep and HandOver.
	Holder *corev1.PersistentVolume
}

// Waits reports whether the volume is deleted later, unless something changes.
func (v Verdict) Waits() bool {
	return v.Action == AwaitDelay || v.Action == AwaitCluster || v.Action == AwaitSidecar
}
