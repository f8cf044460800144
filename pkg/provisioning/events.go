package provisioning

import (
	"fmt"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Event is a Kubernetes event to record on a claim or a PersistentVolume. Type and Reason are part
// of the API, and so are the messages that external-provisioner also uses.
type Event struct {
	Type    string
	Reason  string
	Message string

	// FromProvisioner sets the source component of the event to external-provisioner, instead of the
	// driver. The spam filter of client-go limits the events of each source separately, so it
	// doesn't drop this event even if the claim has had many failures.
	FromProvisioner bool
	// BeginsAttempt marks the start of an attempt. With --quiet-events, only the first such event
	// of a claim is recorded.
	BeginsAttempt bool
	// Secondary marks a Warning that is not the main failure of an attempt. --quiet-events compares
	// secondary Warnings only with each other, so it recognizes repeats even if the two kinds alternate.
	Secondary bool
}

// EventProvisioning returns the event for the start of an attempt.
func EventProvisioning(claim *corev1.PersistentVolumeClaim) Event {
	return Event{
		Type:          corev1.EventTypeNormal,
		Reason:        wellknown.EventProvisioning,
		BeginsAttempt: true,
		Message:       fmt.Sprintf("External provisioner is provisioning volume for claim %q", klog.KObj(claim)),
	}
}

// EventInProgress returns the event that --quiet-events records once if provisioning takes long.
// lastError is the last failure, if any. calling reports that a CreateVolume call is running.
func EventInProgress(claim *corev1.PersistentVolumeClaim, elapsed time.Duration, lastError string, calling bool) Event {
	state := lastError
	switch {
	case lastError == "":
		state = "waiting for the driver"
	case calling:
		state = "waiting for the driver again, after " + lastError
	}
	return Event{
		Type:    corev1.EventTypeNormal,
		Reason:  wellknown.EventProvisioning,
		Message: fmt.Sprintf("Still provisioning volume for PVC %q after %s: %s", klog.KObj(claim), elapsed, state),
	}
}

func eventSucceeded(pvName string) Event {
	return Event{
		Type:    corev1.EventTypeNormal,
		Reason:  wellknown.EventProvisioningSucceeded,
		Message: "Successfully provisioned volume " + pvName,
	}
}

// EventFailed returns the Warning for a failed attempt. Its message is the unchanged error.
func EventFailed(err error) Event {
	return Event{Type: corev1.EventTypeWarning, Reason: wellknown.EventProvisioningFailed, Message: err.Error()}
}

func eventRepeatsOutdated(err error) Event {
	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: wellknown.EventProvisioningFailed,
		Message: fmt.Sprintf(
			"The selected node or its topology is gone. The driver may still be creating the volume there, so the request is repeated for at most an hour: %v",
			err),
	}
}

func eventInfeasible(err error) Event {
	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: wellknown.EventProvisioningFailed,
		Message: fmt.Sprintf(
			"The request is infeasible, retries will be delayed until the PVC, its StorageClass or what they refer to changes: %v",
			err),
	}
}

func eventPopulator(kind, name string) Event {
	return Event{
		Type:            corev1.EventTypeNormal,
		Reason:          wellknown.EventProvisioning,
		FromProvisioner: true,
		Message: fmt.Sprintf(
			"Assuming an external populator will provision the volume: this provisioner does not serve data source %s %q",
			kind, name),
	}
}

func eventNotSaved(pvName string, err error) Event {
	return Event{
		Type:    corev1.EventTypeWarning,
		Reason:  wellknown.EventProvisioningFailed,
		Message: fmt.Sprintf("The volume is created, and PersistentVolume %s cannot be saved yet: %v", pvName, err),
	}
}

func eventBackToRejected(err error) Event {
	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: wellknown.EventProvisioningFailed,
		Message: fmt.Sprintf(
			"The driver rejects the changed StorageClass for this volume, so the earlier PersistentVolume is retried. "+
				"Allow that PersistentVolume, or recreate the PVC. The driver is not asked again until the StorageClass changes, "+
				"so recreate the PVC, which is still empty, if you have removed the volume or corrected the Secret: %v",
			err),
	}
}

// EventStuck returns the Warning for an operation (the CreateVolume calls for one claim) that an
// earlier process began, and that cannot be continued.
func EventStuck(driver, volumeName, cause string) Event {
	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: wellknown.EventProvisioningFailed,
		Message: fmt.Sprintf(
			"CreateVolume for %q was in flight before a restart and cannot be resumed: %s. Restore that. "+
				"Otherwise, an administrator can look for the volume in the storage system of driver %s, and end the operation. %s",
			volumeName, cause, driver, remedy.Forget()),
	}
}

// eventForgotten is for an operation that an administrator has ended. handle is empty if unknown.
func eventForgotten(driver, volumeName, handle string) Event {
	description := fmt.Sprintf("a volume %q", volumeName)
	if handle != "" {
		description += fmt.Sprintf(" with the handle %q", handle)
	}
	return Event{
		Type:            corev1.EventTypeWarning,
		Reason:          wellknown.EventOperationForgotten,
		FromProvisioner: true,
		Message: fmt.Sprintf(
			"The CreateVolume operation for this PVC was ended by an administrator. Driver %s may have %s without a PersistentVolume",
			driver, description),
	}
}

// EventNotRecorded returns the Warning for a claim whose operation can't be recorded in a Lease yet.
func EventNotRecorded(err error) Event {
	return EventFailed(fmt.Errorf("record the operation in a Lease before CreateVolume is called: %w", err))
}

// EventAPIServerAway returns the Warning for a claim whose first call waits for the API server.
func EventAPIServerAway(err error) Event {
	return EventFailed(fmt.Errorf("CreateVolume waits until the API server serves the sidecar again, "+
		"because a volume with neither a Lease nor a PersistentVolume could be left behind: %w", err))
}

// EventUnprotected returns the Warning for an operation that continues without being recorded.
func EventUnprotected(err error) Event {
	return Event{
		Type:      corev1.EventTypeWarning,
		Reason:    wellknown.EventOperationNotRecorded,
		Secondary: true,
		Message: fmt.Sprintf(
			"The CreateVolume operation is not recorded in a Lease; if this process is killed during the call, a volume may be left behind: %v",
			err),
	}
}

// EventDeleteFailed returns the Warning for a failed deletion. Its message is the unchanged error.
func EventDeleteFailed(err error) Event {
	return Event{Type: corev1.EventTypeWarning, Reason: wellknown.EventVolumeFailedDelete, Message: err.Error()}
}

// EventNoSecret returns the Warning for a deletion that continues without its Secret.
func EventNoSecret(err error) Event {
	return Event{Type: corev1.EventTypeWarning, Reason: wellknown.EventVolumeFailedDelete, Secondary: true, Message: err.Error()}
}

// EventUnboundPVDeleted returns the Warning for a volume that is kept, because its PersistentVolume
// is deleted while it has no claim.
func EventUnboundPVDeleted(handle string) Event {
	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: wellknown.EventVolumeKept,
		Message: fmt.Sprintf(
			"The PersistentVolume is deleted while it has no PVC, so volume %q is kept. If nobody needs its data, "+
				"delete it in the storage system unless a PersistentVolume has it", handle),
	}
}

// EventUnreachable returns the Warning for a new volume that no node can reach.
func EventUnreachable(pv *corev1.PersistentVolume, accessible []*csi.Topology) Event {
	segments := make([]string, len(accessible))
	for i, t := range accessible {
		segments[i] = "{" + topology.SegmentOf(t.GetSegments()).String() + "}"
	}
	return Event{
		Type:            corev1.EventTypeWarning,
		Reason:          wellknown.EventVolumeUnreachable,
		FromProvisioner: true,
		Secondary:       true,
		Message: fmt.Sprintf(
			"No node can reach volume %s, which the driver has created in %s. Pods that use the PVC stay pending until a node joins there, "+
				"or the PVC is recreated, which gives up this volume and its data", pv.Name, strings.Join(segments, ", ")),
	}
}

// EventPVNotRemoved returns the Warning for a PersistentVolume that outlasts its deleted volume.
func EventPVNotRemoved(err error) Event {
	return Event{
		Type:    corev1.EventTypeWarning,
		Reason:  wellknown.EventVolumeFailedDelete,
		Message: fmt.Sprintf("The volume is deleted, and the PersistentVolume cannot be removed yet: %v", err),
	}
}

// EventFinalizerNotRemoved returns the Warning for a PersistentVolume whose volume is kept, and
// whose finalizer cannot be removed.
func EventFinalizerNotRemoved(err error) Event {
	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: wellknown.EventVolumeFailedDelete,
		Message: fmt.Sprintf(
			"The volume is not to be deleted, and the finalizer of the PersistentVolume cannot be removed: %v", err),
	}
}
