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

// Resumed is the input that the recording of the operation may have ended.
//
// Deprecated: RecordOperation waits for its result.
type Resumed struct{}

func (Resumed) input() {}

// RecordingDelayed is the input that the operation cannot be recorded yet.
//
// Deprecated: it only leads to an event. Record EventNotRecorded.
type RecordingDelayed struct{ Err error }

func (RecordingDelayed) input() {}

// CheckReachable returns an error if the topology of the volume excludes the selected node.
//
// Deprecated: a volume is saved wherever the driver has put it.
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

// CheckUnshared is CheckUnused for the PersistentVolumes with the same handle. unsavedPV is the name of one that is
// being created; empty for none.
//
// Deprecated: it does not know of volumes with the same directory. Use CheckUnused.
func (d Deletion) CheckUnshared(pvs []*corev1.PersistentVolume, unsavedPV string) error {
	return checkUnshared(DeletionFacts{SameHandle: pvs, UnsavedPV: unsavedPV}, Settings{}, nil, &d)
}

// EventVolumeKept is for a PersistentVolume that is deleted without a claim.
//
// Deprecated: use EventUnboundPVDeleted, which names the volume.
func EventVolumeKept() Event { return EventUnboundPVDeleted("") }

// EventAttached is for a volume that cannot be deleted until it is detached.
//
// Deprecated: use EventDeletionWaits.
func EventAttached(err error) Event { return EventDeletionWaits(err) }

// NamesClaim reports whether the handle contains the name of the claim, outside the name of the volume.
//
// Deprecated: that says nothing about the directory of the volume.
func (v Volume) NamesClaim() bool {
	return v.Claim.Name != "" && strings.Contains(v.Handle, v.Claim.Name) &&
		strings.Contains(strings.ReplaceAll(v.Handle, v.Name, "\x00"), v.Claim.Name)
}

// checkUnshared finds something only in the deprecated fields of DeletionFacts, which the controllers leave empty.
func checkUnshared(f DeletionFacts, _ Settings, _ Translator, d *Deletion) error {
	doomed := f.Volume
	others := slices.Clone(f.SamePlace)
	doomed.PV = d.PV
	doomed.Handle = d.Handle()
	if f.UnsavedPV != "" {
		others = append(others, Volume{Name: f.UnsavedPV, Handle: doomed.Handle})
	}
	for _, pv := range f.SameHandle {
		others = append(others, Volume{Name: pv.Name, Handle: doomed.Handle, PV: pv})
	}
	return CheckUnused(doomed, others)
}

// checkSavedUnused is CheckUnused for a volume that has a PersistentVolume.
func checkSavedUnused(doomed Volume, others []Volume) (wait error) {
	var retained error
	for _, other := range others {
		saved := other.PV != nil
		if isItself := saved && doomed.PV.UID == other.PV.UID; isItself || !doomed.SharesData(other) {
			continue
		}
		sameHandle := doomed.Handle == other.Handle
		switch retains := saved && other.PV.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain; {
		case retains && sameHandle:
			return &RetainedError{handle: doomed.Handle, pv: other.Name}
		case retains:
			retained = &RetainedError{handle: doomed.Handle, pv: other.Name, samePlace: true}
		case !saved, !volume.ShouldDelete(other.PV):
			wait = errors.New(sharing(doomed.Handle, other.Name, !sameHandle) + " and is not deleted before that one is")
		case other.Delayed && wait == nil:
			wait = fmt.Errorf("%s, which %w", sharing(doomed.Handle, other.Name, !sameHandle), ErrDelayed)
		}
	}
	return cmp.Or(retained, wait)
}

// sharing says that the volume with the handle has the data of a PersistentVolume.
func sharing(handle, pv string, samePlace bool) string {
	if samePlace {
		return fmt.Sprintf("volume %q may have the same directory as PersistentVolume %s", handle, pv)
	}
	return fmt.Sprintf("volume %q is also the volume of PersistentVolume %s", handle, pv)
}

// RetainedError means that another PersistentVolume with the reclaim policy Retain has the volume. That policy decides
// about the data, so the released PersistentVolume is removed without DeleteVolume. If it waited instead, it would
// delete the volume as soon as the other one is removed.
//
// Deprecated: the deleter has its own verdicts. Only CheckUnused and PlanDeletion return this.
type RetainedError struct {
	handle, pv string
	samePlace  bool
}

func (e *RetainedError) Error() string {
	return sharing(e.handle, e.pv, e.samePlace) + ", whose reclaim policy is Retain"
}

// SamePlace reports that the other PersistentVolume has another handle, so that none will have this one.
func (e *RetainedError) SamePlace() bool { return e.samePlace }

// ErrDelayed means that a volume is not deleted while a PersistentVolume with its data waits for its delete delay.
//
// Deprecated: the deleter has its own verdicts. Only CheckUnused and PlanDeletion return this.
var ErrDelayed = errors.New("waits for its delete delay")

// EventSharedPlace reports a volume that loses its PersistentVolume because it may have the data of a retained one.
//
// Deprecated: the deleter has its own events.
func EventSharedPlace(cause *RetainedError) Event {
	return Event{Type: corev1.EventTypeWarning, Reason: "VolumeKept", Message: fmt.Sprintf(
		"The PersistentVolume is removed and its volume is kept: %v. Delete the volume in the storage system unless a PersistentVolume has it or its directory", cause)}
}

// EventRetained is for a PersistentVolume that is removed without its volume.
//
// Deprecated: the deleter has its own events.
func EventRetained(cause *RetainedError) Event {
	return Event{Type: corev1.EventTypeNormal, Reason: "VolumeKept", Message: fmt.Sprintf(
		"The PersistentVolume is removed and its volume is kept: %v", cause)}
}

// AtWork reports whether the driver may be creating the volume right now.
//
// Deprecated: a call that got no answer may go on, whatever later ones answer. Use Calls.Wait.
func AtWork(s State) bool {
	_, calling := s.(Creating)
	open, isOpen := s.(Uncertain)
	return calling || isOpen && !open.Calls.idle
}
