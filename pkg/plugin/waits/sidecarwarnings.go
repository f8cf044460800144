package waits

import corev1 "k8s.io/api/core/v1"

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
	"DriverNotConnected": failedAttempt,
	// An attempt has failed and is [retried](queues.md#retries), or a volume [may be left
	// behind](../crash-safety.md#reports).
	"ProvisioningFailed": failedAttempt,
	// A deletion has [failed](../design/deletion.md#failures) and is retried, continues without its
	// Secret, or waits for another PV that might use the same data.
	"VolumeFailedDelete": failedAttempt,

	// The PVC did not get the volume that is reserved for its name, for example because it requests
	// more.
	"EarlierVolumeKept": otherFailure,
	// [Node cleanup](topology.md#clean-up-after-lost-nodes) has rescheduled a PVC, or removed a
	// PersistentVolume.
	"NodeGone": otherFailure,
	// Node cleanup has rescheduled a PVC whose node has no driver.
	"NodeWithoutDriver": otherFailure,
	// An operation was [ended manually](../crash-safety.md#end-an-operation-by-hand). Its volume may
	// remain.
	"OperationForgotten": otherFailure,
	// The driver is called [without a Lease](../design/operations.md#when-leases-cant-be-written), so
	// a crash can leak the volume.
	"OperationNotRecorded": otherFailure,
	// A Lease is from a backup or can't be read. [Look for its
	// volume](../crash-safety.md#list-operations).
	"OperationNotReplayed": otherFailure,
	// The volume [stays](../design/deletion.md#what-prevents-a-deletion) without its
	// PersistentVolume, because it may hold data.
	"VolumeKept": otherFailure,
	// The PVC [does not get](../delete-delay.md#get-volumes-back-without-a-command) the volume of an
	// earlier PVC of its name.
	"VolumeNotRebound": otherFailure,
	// Pods that use the PVC stay pending until a node joins there, or the PVC is recreated. In a
	// class that rebinds, first [exclude the volume](../design/rebinding.md#opting-out), as the event
	// says.
	"VolumeUnreachable": otherFailure,

	// The driver rejects GetCapacity for a StorageClass, or its capacity couldn't be published for 30
	// s. The event is on the class, in the namespace `default`.
	"CapacityUnknown": advisory,
	// The PersistentVolume of a bound PVC is being deleted. Its data is deleted with the PVC, without
	// a delay, unless you [repair it](../troubleshooting.md#i-deleted-a-bound-pv).
	"DeleteDelayLost": advisory,
	// An annotation of a StorageClass or pending PVC is [misspelled, misplaced or
	// invalid](../troubleshooting.md#is-my-data-protected).
	"InvalidSetting": advisory,
	// So many volumes wait for their [delete delay](../delete-delay.md#before-you-rely-on-a-delay)
	// that PVCs of all drivers may bind slowly.
	"TooManyDelayedVolumes": advisory,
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
