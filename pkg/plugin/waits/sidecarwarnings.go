package waits

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// warningKind says what a Warning means for the provisioning or deletion of a volume.
type warningKind int

const (
	// foreign is a Warning of another component, such as a policy engine.
	foreign warningKind = iota
	// advisory is a Warning of the sidecar that is not about one provisioning or deletion. It is
	// never an object's last failure.
	advisory
	// otherFailure is a problem with a provisioning or deletion, other than a failed attempt.
	otherFailure
	// failedAttempt is a failed attempt to provision or delete a volume.
	failedAttempt
)

// sidecarWarnings has the reason of every Warning that the sidecar records. `make generate` copies
// the comment of each row to docs/reference/events.md, so links are relative to that page.
var sidecarWarnings = map[string]warningKind{
	// The driver has been disconnected for 25 s. With leader election, the event comes shortly before
	// the leader exits: after 10 s by default. If more than 100 PVCs are waiting, an event on the
	// sidecar's pod gives their number.
	wellknown.EventDriverNotConnected: failedAttempt,
	// An attempt has failed and is [retried](queues.md#retries), or a volume [may be left
	// behind](../crash-safety.md#reports).
	wellknown.EventProvisioningFailed: failedAttempt,
	// A deletion has [failed](../design/deletion.md#failures) and is retried, continues without its
	// Secret, or waits for another PV that might use the same data.
	wellknown.EventVolumeFailedDelete: failedAttempt,

	// The PVC did not get the volume that is reserved for its name, for example because it requests
	// more.
	wellknown.EventEarlierVolumeKept: otherFailure,
	// [Node cleanup](topology.md#clean-up-after-lost-nodes) has rescheduled a PVC, or removed a
	// PersistentVolume.
	wellknown.EventNodeGone: otherFailure,
	// Node cleanup has rescheduled a PVC whose node has no driver.
	wellknown.EventNodeWithoutDriver: otherFailure,
	// An operation was [ended manually](../crash-safety.md#end-an-operation-by-hand). Its volume may
	// remain.
	wellknown.EventOperationForgotten: otherFailure,
	// The driver is called [without a Lease](../design/operations.md#when-leases-cant-be-written), so
	// a crash can leak the volume.
	wellknown.EventOperationNotRecorded: otherFailure,
	// A Lease is from a backup or can't be read. [Look for its
	// volume](../crash-safety.md#list-operations).
	wellknown.EventOperationNotReplayed: otherFailure,
	// The volume [stays](../design/deletion.md#what-prevents-a-deletion) without its
	// PersistentVolume, because it may hold data.
	wellknown.EventVolumeKept: otherFailure,
	// The PVC [does not get](../delete-delay.md#get-volumes-back-without-a-command) the volume of an
	// earlier PVC of its name.
	wellknown.EventVolumeNotRebound: otherFailure,
	// Pods that use the PVC stay pending until a node joins there, or the PVC is recreated. In a
	// class that rebinds, first [exclude the volume](../design/rebinding.md#opting-out), as the event
	// says.
	wellknown.EventVolumeUnreachable: otherFailure,

	// The driver rejects GetCapacity for a StorageClass, or its capacity couldn't be published for 30
	// s. The event is on the class, in the namespace `default`.
	wellknown.EventCapacityUnknown: advisory,
	// The PersistentVolume of a bound PVC is being deleted. Its data is deleted with the PVC, without
	// a delay, unless you [repair it](../troubleshooting.md#i-deleted-a-bound-pv).
	wellknown.EventDeleteDelayLost: advisory,
	// An annotation of a StorageClass or pending PVC is [misspelled, misplaced or
	// invalid](../troubleshooting.md#is-my-data-protected).
	wellknown.EventInvalidSetting: advisory,
	// So many volumes wait for their [delete delay](../delete-delay.md#before-you-rely-on-a-delay)
	// that PVCs of all drivers may bind slowly.
	wellknown.EventTooManyDelayedVolumes: advisory,
}

// kindOfWarning returns the kind of a Warning that has this reason.
func kindOfWarning(reason string) warningKind {
	if reason == "ProvisioningCleanupFailed" {
		// Only external-provisioner records this reason, but its events outlive a change of the image.
		return failedAttempt
	}
	return sidecarWarnings[reason]
}

// IsForeign reports whether the event is a Warning of a component other than the sidecar.
func IsForeign(event *corev1.Event) bool {
	return event.Type == corev1.EventTypeWarning && kindOfWarning(event.Reason) == foreign
}

// IsAdvisory reports whether the event is a Warning of the sidecar that doesn't count as a failure,
// such as one about a misspelled annotation.
func IsAdvisory(event *corev1.Event) bool {
	return event.Type == corev1.EventTypeWarning && kindOfWarning(event.Reason) == advisory
}
