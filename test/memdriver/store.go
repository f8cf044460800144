package memdriver

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// Volume is a volume. Its maps and messages are read-only.
type Volume struct {
	ID, Name  string
	SizeBytes int64
	Created   time.Time
	// Segment is the topology segment. Nil without topology.
	Segment map[string]string
	// Source is the content source. Nil for an empty volume.
	Source *csi.VolumeContentSource
	// Parameters and Mutable are the parameters of the volume. ControllerModifyVolume changes Mutable.
	Parameters, Mutable map[string]string
	Capabilities        []*csi.VolumeCapability
	// Attributes are what its volume context has beside its name. Only habits give it some.
	Attributes map[string]string
	// Ephemeral is true for an inline volume of a pod.
	Ephemeral bool
	// Targets are the target paths of NodePublishVolume. Empty without Config.Dir.
	Targets []string
	// Published contains the nodes to which the volume is published, by ID. The value is true for read-only.
	Published map[string]bool
}

// block reports whether the volume is a raw block device.
func (v *Volume) block() bool {
	return len(v.Capabilities) > 0 && v.Capabilities[0].GetBlock() != nil
}

// SnapshotOf is a snapshot.
type SnapshotOf struct {
	ID, Name, VolumeID string
	SizeBytes          int64
	Created            time.Time
	// Segment is that of the volume.
	Segment map[string]string
}

// store contains the volumes and snapshots. The Driver's lock guards it.
type store struct {
	volumes     map[string]*Volume     // by ID
	snapshots   map[string]*SnapshotOf // by ID
	made        int                    // number of IDs that were assigned, also before a reset
	hiddenUntil map[string]time.Time   // by ID; see Habits.LookUpThenCreate
}

func newStore(made int) store {
	return store{
		volumes: map[string]*Volume{}, snapshots: map[string]*SnapshotOf{}, made: made,
		hiddenUntil: map[string]time.Time{},
	}
}

func (s *store) nextID(kind string) string {
	s.made++
	return fmt.Sprintf("%s-%04d", kind, s.made)
}

// workName returns the name that a request works on. It is the same for the creation and the deletion of a volume.
// Empty for read-only requests and for unknown volumes, unless their ID still stands for a directory.
func (s *store) workName(h Habits, request any) string {
	switch r := request.(type) {
	case *csi.CreateVolumeRequest:
		return "volume " + h.significant(r.GetName())
	case *csi.DeleteVolumeRequest:
		return s.volumeName(h, r.GetVolumeId())
	case *csi.ControllerExpandVolumeRequest:
		return s.volumeName(h, r.GetVolumeId())
	case *csi.ControllerModifyVolumeRequest:
		return s.volumeName(h, r.GetVolumeId())
	case *csi.CreateSnapshotRequest:
		return "snapshot " + r.GetName()
	case *csi.DeleteSnapshotRequest:
		if snapshot := s.snapshots[r.GetSnapshotId()]; snapshot != nil {
			return "snapshot " + snapshot.Name
		}
	}
	return ""
}

func (s *store) volumeName(h Habits, id string) string {
	if volume := s.volumes[id]; volume != nil {
		return "volume " + h.significant(volume.Name)
	}
	if Place(id) != id {
		return "volume " + id
	}
	return ""
}

// significant returns the part of a volume's name that the driver looks at.
func (h Habits) significant(name string) string {
	if h.NameLength > 0 && len(name) > h.NameLength {
		return name[:h.NameLength]
	}
	return name
}

// volumeFor returns the existing volume that the driver finds for the request, or nil.
func (s *store) volumeFor(h Habits, request *csi.CreateVolumeRequest) *Volume {
	for _, volume := range s.volumes {
		if h.significant(volume.Name) != h.significant(request.GetName()) || time.Now().Before(s.hiddenUntil[volume.ID]) {
			continue
		}
		if !h.NamesPerSegment || h.besideSource(request) || volume.inMostPreferred(request) {
			return volume
		}
	}
	return nil
}

// sourceOf returns the size and segment of the request's content source. Without one, they are zero.
func (s *store) sourceOf(r *csi.CreateVolumeRequest) (bytes int64, segment map[string]string, err error) {
	switch source := r.GetVolumeContentSource().GetType().(type) {
	case *csi.VolumeContentSource_Snapshot:
		snapshot := s.snapshots[source.Snapshot.GetSnapshotId()]
		if snapshot == nil {
			return 0, nil, status.Errorf(codes.NotFound, "no snapshot %q", source.Snapshot.GetSnapshotId())
		}
		return snapshot.SizeBytes, snapshot.Segment, nil
	case *csi.VolumeContentSource_Volume:
		volume := s.volumes[source.Volume.GetVolumeId()]
		if volume == nil {
			return 0, nil, status.Errorf(codes.NotFound, "no volume %q", source.Volume.GetVolumeId())
		}
		return volume.SizeBytes, volume.Segment, nil
	}
	return 0, nil, nil
}

func (s *store) snapshotNamed(name string) *SnapshotOf {
	for _, snapshot := range s.snapshots {
		if snapshot.Name == name {
			return snapshot
		}
	}
	return nil
}

// listVolumes returns copies of all volumes, sorted by ID.
func (s *store) listVolumes() []Volume {
	list := make([]Volume, 0, len(s.volumes))
	for _, id := range slices.Sorted(maps.Keys(s.volumes)) {
		volume := *s.volumes[id]
		volume.Mutable = maps.Clone(volume.Mutable)
		volume.Published = maps.Clone(volume.Published)
		volume.Targets = slices.Clone(volume.Targets)
		list = append(list, volume)
	}
	return list
}

func (s *store) listSnapshots() []SnapshotOf {
	list := make([]SnapshotOf, 0, len(s.snapshots))
	for _, id := range slices.Sorted(maps.Keys(s.snapshots)) {
		list = append(list, *s.snapshots[id])
	}
	return list
}

// used returns the total size of the volumes in a segment, or of all volumes if segment is nil.
func (s *store) used(segment map[string]string) int64 {
	var sum int64
	for _, volume := range s.volumes {
		if segment == nil || maps.Equal(volume.Segment, segment) {
			sum += volume.SizeBytes
		}
	}
	return sum
}

// contradicts returns the property of the request that the existing volume doesn't match, or an empty string if the
// volume is a valid response.
func (v *Volume) contradicts(h Habits, request *csi.CreateVolumeRequest) string {
	limit := request.GetCapacityRange().GetLimitBytes()
	switch {
	case h.NameOnly, h.NameLength > 0:
		return ""
	case v.SizeBytes < request.GetCapacityRange().GetRequiredBytes(), limit > 0 && v.SizeBytes > limit:
		return "size"
	case !maps.Equal(v.Parameters, request.GetParameters()):
		return "parameters"
	case !proto.Equal(v.Source, request.GetVolumeContentSource()):
		return "content source"
	case !slices.EqualFunc(v.Capabilities, request.GetVolumeCapabilities(), func(a, b *csi.VolumeCapability) bool {
		return proto.Equal(a, b)
	}):
		return "capabilities"
	case h.besideSource(request):
		return ""
	case h.SameSegmentOnly && !v.inMostPreferred(request):
		return "topology"
	}
	requisite := request.GetAccessibilityRequirements().GetRequisite()
	if v.Segment != nil && len(requisite) > 0 && !slices.ContainsFunc(requisite, func(t *csi.Topology) bool {
		return agree(v.Segment, t.GetSegments())
	}) {
		return "topology"
	}
	return ""
}

// besideSource reports whether the source decides the segment of the requested volume.
func (h Habits) besideSource(request *csi.CreateVolumeRequest) bool {
	return h.CopyBesideSource && request.GetVolumeContentSource() != nil
}

// mostPreferred returns the first preferred segment of the request, or nil.
func mostPreferred(request *csi.CreateVolumeRequest) map[string]string {
	if preferred := request.GetAccessibilityRequirements().GetPreferred(); len(preferred) > 0 {
		return preferred[0].GetSegments()
	}
	return nil
}

// inMostPreferred reports whether the volume is where the request prefers it most. Without topology it is.
func (v *Volume) inMostPreferred(request *csi.CreateVolumeRequest) bool {
	segment := mostPreferred(request)
	return v.Segment == nil || segment == nil || agree(v.Segment, segment)
}

// agree reports whether two segments have a common key and no key with different values.
func agree(a, b map[string]string) bool {
	shared := false
	for key, value := range a {
		if other, ok := b[key]; ok {
			if other != value {
				return false
			}
			shared = true
		}
	}
	return shared
}

// segmentKey returns a segment as sorted text.
func segmentKey(segment map[string]string) string {
	words := make([]string, 0, len(segment))
	for _, key := range slices.Sorted(maps.Keys(segment)) {
		words = append(words, key+"="+segment[key])
	}
	return strings.Join(words, ",")
}
