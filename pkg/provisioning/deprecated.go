package provisioning

import (
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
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
