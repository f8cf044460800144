package provisioning

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Resumed is a state machine input that asks again whether the operation is recorded in its Lease.
//
// Deprecated: RecordOperation waits for its result.
type Resumed struct{}

func (Resumed) input() {}

// RecordingDelayed is an input that means that the operation cannot be recorded yet.
//
// Deprecated: This input only leads to an event. Record EventNotRecorded instead.
type RecordingDelayed struct{ Err error }

func (RecordingDelayed) input() {}

// CheckReachable returns an error if the topology of the volume excludes the selected node.
//
// Deprecated: A volume is saved wherever the driver has put it.
func CheckReachable(plan *Plan, vol *csi.Volume) error {
	node := plan.FirstTopology()
	includesNode := func(accessible *csi.Topology) bool {
		for key, value := range accessible.GetSegments() {
			if ofNode, known := node[key]; known && ofNode != value {
				return false
			}
		}
		return true
	}

	accessible := vol.GetAccessibleTopology()
	if plan.SelectedNode == "" || len(accessible) == 0 || slices.ContainsFunc(accessible, includesNode) {
		return nil
	}
	return failed("volume %q of an earlier request is not accessible from the selected node %q", vol.GetVolumeId(),
		plan.SelectedNode)
}

// CheckUnshared is like CheckUnused, for PersistentVolumes that have the same handle. unsavedPV is
// the name of such a PersistentVolume that is being created, if any.
//
// Deprecated: This method doesn't detect volumes that share a directory. Use CheckUnused.
func (d Deletion) CheckUnshared(pvs []*corev1.PersistentVolume, unsavedPV string) error {
	return checkUnshared(DeletionFacts{SameHandle: pvs, UnsavedPV: unsavedPV}, Settings{}, nil, &d)
}

// EventVolumeKept returns the event for a PersistentVolume that is deleted without a claim.
//
// Deprecated: Use EventUnboundPVDeleted, which names the volume.
func EventVolumeKept() Event { return EventUnboundPVDeleted("") }

// EventAttached returns the event for a volume that cannot be deleted until it is detached.
//
// Deprecated: Use EventDeletionWaits.
func EventAttached(err error) Event { return EventDeletionWaits(err) }

// NamesClaim reports whether the handle contains the claim's name, outside the volume's name.
//
// Deprecated: The result says nothing about the directory of the volume.
func (v Volume) NamesClaim() bool {
	return v.Claim.Name != "" && strings.Contains(v.Handle, v.Claim.Name) &&
		strings.Contains(strings.ReplaceAll(v.Handle, v.Name, "\x00"), v.Claim.Name)
}

// checkUnshared returns an error if another volume may need the data. It depends on fields of
// DeletionFacts that the controllers leave empty, so it always passes for them.
func checkUnshared(facts DeletionFacts, _ Settings, _ Translator, deletion *Deletion) error {
	toDelete := facts.Volume
	others := slices.Clone(facts.SamePlace)
	toDelete.PV = deletion.PV
	toDelete.Handle = deletion.Handle()
	if facts.UnsavedPV != "" {
		others = append(others, Volume{Name: facts.UnsavedPV, Handle: toDelete.Handle})
	}
	for _, pv := range facts.SameHandle {
		others = append(others, Volume{Name: pv.Name, Handle: toDelete.Handle, PV: pv})
	}
	return CheckUnused(toDelete, others)
}

// checkUnusedWithPV implements CheckUnused for a volume that has a PersistentVolume. If another
// volume with the same data has the reclaim policy Retain, it returns a RetainedError. That error
// takes precedence over any reason to wait.
func checkUnusedWithPV(toDelete Volume, others []Volume) (waitErr error) {
	var retainedErr error
	for _, other := range others {
		hasPV := other.PV != nil
		if isItself := hasPV && toDelete.PV.UID == other.PV.UID; isItself || !toDelete.SharesData(other) {
			continue
		}

		sameHandle := toDelete.Handle == other.Handle
		switch retains := hasPV && other.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain; {
		case retains && sameHandle:
			return &RetainedError{handle: toDelete.Handle, pv: other.Name}
		case retains:
			// The volumes may only share a directory. Keep looking for one with the same handle.
			retainedErr = &RetainedError{handle: toDelete.Handle, pv: other.Name, samePlace: true}
		case !hasPV, !volume.ShouldDelete(other.PV):
			// The other volume is still being created, or is not ready to be deleted.
			waitErr = errors.New(sharingMessage(toDelete.Handle, other.Name, !sameHandle) +
				" and is not deleted before that one is")
		case other.Delayed && waitErr == nil:
			waitErr = fmt.Errorf("%s, which %w", sharingMessage(toDelete.Handle, other.Name, !sameHandle), ErrDelayed)
		}
	}
	return cmp.Or(retainedErr, waitErr)
}

// sharingMessage returns a message that says that a volume shares its data with a PersistentVolume.
// samePlace means that they may share a directory, rather than a handle.
func sharingMessage(handle, pv string, samePlace bool) string {
	if samePlace {
		return fmt.Sprintf("volume %q may have the same directory as PersistentVolume %s", handle, pv)
	}
	return fmt.Sprintf("volume %q is also the volume of PersistentVolume %s", handle, pv)
}

// RetainedError means that another PersistentVolume with the reclaim policy Retain has the same
// volume. The data must be kept, so the released PersistentVolume is removed without DeleteVolume.
// If the deletion merely waited, it would go ahead once the retained PersistentVolume is removed.
//
// Deprecated: The deleter no longer uses this error. Only CheckUnused and PlanDeletion return it.
type RetainedError struct {
	handle    string
	pv        string
	samePlace bool
}

func (e *RetainedError) Error() string {
	return sharingMessage(e.handle, e.pv, e.samePlace) + ", whose reclaim policy is Retain"
}

// SamePlace reports whether the other PersistentVolume may share the directory, but has a different
// handle. In that case, no PersistentVolume is left with the handle of the kept volume.
func (e *RetainedError) SamePlace() bool { return e.samePlace }

// ErrDelayed means that a volume can't be deleted yet, because another PersistentVolume with the
// same data is waiting for its delete delay.
//
// Deprecated: The deleter no longer uses this error. Only CheckUnused and PlanDeletion return it.
var ErrDelayed = errors.New("waits for its delete delay")

// EventSharedPlace returns the Warning for a volume that is kept without a PersistentVolume,
// because it may share its directory with a retained volume.
//
// Deprecated: The deleter has its own events.
func EventSharedPlace(cause *RetainedError) Event {
	return Event{
		Type:   corev1.EventTypeWarning,
		Reason: "VolumeKept",
		Message: fmt.Sprintf(
			"The PersistentVolume is removed and its volume is kept: %v. Delete the volume in the storage system unless a PersistentVolume has it or its directory",
			cause),
	}
}

// EventRetained returns the event for a PersistentVolume that is removed without its volume.
//
// Deprecated: The deleter has its own events.
func EventRetained(cause *RetainedError) Event {
	return Event{
		Type:    corev1.EventTypeNormal,
		Reason:  "VolumeKept",
		Message: fmt.Sprintf("The PersistentVolume is removed and its volume is kept: %v", cause),
	}
}

// AtWork reports whether the driver may be creating the volume right now.
//
// Deprecated: A call that got no response may still be running, regardless of the responses to
// later calls. Use Calls.Wait.
func AtWork(s State) bool {
	_, calling := s.(Creating)
	open, isOpen := s.(Uncertain)
	return calling || isOpen && !open.Calls.driverIdle
}
