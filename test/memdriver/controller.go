package memdriver

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

type controller struct {
	csi.UnimplementedControllerServer
	d *Driver
}

// locked calls do with the driver's lock held and saves the store. It returns an error if the driver lacks the
// capability.
func locked[T any](d *Driver, need Capability, do func(cfg Config, s *store) (*T, error)) (*T, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.cfg.can(need) {
		return nil, status.Errorf(codes.Unimplemented, "no capability %s", need)
	}
	defer d.notify()
	answer, err := do(d.cfg, &d.store)
	if err != nil {
		return nil, err
	}
	if err := d.store.save(d.cfg.Dir); err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return answer, nil
}

func (s *controller) ControllerGetCapabilities(context.Context, *csi.ControllerGetCapabilitiesRequest) (*csi.ControllerGetCapabilitiesResponse, error) {
	cfg := s.d.config()
	answer := &csi.ControllerGetCapabilitiesResponse{}
	for _, capability := range cfg.Capabilities {
		answer.Capabilities = append(answer.Capabilities, &csi.ControllerServiceCapability{
			Type: &csi.ControllerServiceCapability_Rpc{Rpc: &csi.ControllerServiceCapability_RPC{Type: capability}},
		})
	}
	return answer, nil
}

func (s *controller) CreateVolume(_ context.Context, r *csi.CreateVolumeRequest) (*csi.CreateVolumeResponse, error) {
	return locked(s.d, CreateDelete, func(cfg Config, s *store) (*csi.CreateVolumeResponse, error) {
		if err := s.checkCreate(cfg, r); err != nil {
			return nil, err
		}
		existed := s.volumeFor(cfg.Habits, r) != nil
		volume, err := s.findOrCreate(cfg, r)
		if err == nil && cfg.Habits.CopyAtEachCall {
			err = content{cfg.Dir}.copyAgain(volume)
		}
		if err != nil {
			return nil, err
		}
		answer := volume.toCSI()
		if existed && cfg.Habits.SourceOnlyWhenNew {
			answer.ContentSource = nil
		}
		return &csi.CreateVolumeResponse{Volume: answer}, nil
	})
}

// checkCreate returns why the request is refused, whether or not its volume exists.
func (s *store) checkCreate(cfg Config, r *csi.CreateVolumeRequest) error {
	if r.GetName() == "" || len(r.GetVolumeCapabilities()) == 0 {
		return status.Error(codes.InvalidArgument, "name and capabilities are required")
	}
	if err := cfg.knowsMutable(r.GetMutableParameters()); err != nil {
		return err
	}
	if _, _, err := s.sourceOf(r); err != nil && cfg.Habits.SourceFirst {
		return err
	}
	return nil
}

// findOrCreate returns the volume of the request's name, which it creates if there is none.
func (s *store) findOrCreate(cfg Config, r *csi.CreateVolumeRequest) (*Volume, error) {
	volume := s.volumeFor(cfg.Habits, r)
	if volume == nil {
		return s.create(cfg, r)
	}
	if what := volume.contradicts(cfg.Habits, r); what != "" {
		return nil, status.Errorf(codes.AlreadyExists, "volume %q exists with another %s", r.GetName(), what)
	}
	return volume, nil
}

// create creates a volume for the request.
func (s *store) create(cfg Config, r *csi.CreateVolumeRequest) (*Volume, error) {
	sourceBytes, sourceSegment, err := s.sourceOf(r)
	if err != nil {
		return nil, err
	}
	bytes, err := cfg.bounded(max(r.GetCapacityRange().GetRequiredBytes(), sourceBytes, 1), r.GetCapacityRange().GetLimitBytes())
	if err != nil {
		return nil, err
	}
	asked := r.GetAccessibilityRequirements()
	if cfg.Habits.besideSource(r) {
		asked = &csi.TopologyRequirement{Requisite: []*csi.Topology{{Segments: sourceSegment}}}
	}
	segment, err := s.place(cfg, asked, bytes)
	if err != nil {
		return nil, err
	}
	id, inDirectory := cfg.Habits.directoryID(r)
	if !inDirectory {
		id = path.Join(filledIn(r, cfg.Habits.ParentParameter), s.nextID("vol"))
	}
	if cfg.IDPrefix != "" {
		id = cfg.IDPrefix + r.GetName()
	}
	volume := &Volume{
		ID: id, Name: r.GetName(), SizeBytes: bytes, Created: time.Now(), Segment: segment,
		Source: r.GetVolumeContentSource(), Capabilities: r.GetVolumeCapabilities(),
		Parameters: r.GetParameters(), Mutable: maps.Clone(r.GetMutableParameters()),
		Attributes: cfg.Habits.attributesOf(r), Published: map[string]bool{},
	}
	leftBehind := cfg.Habits.DeleteKeepsDirectory && content{cfg.Dir}.has(id)
	if len(s.volumesAt(id)) == 0 && !leftBehind {
		if err := (content{cfg.Dir}).create(volume); err != nil {
			return nil, err
		}
	}
	s.volumes[volume.ID] = volume
	if takes := cfg.Habits.LookUpThenCreate; takes > 0 {
		s.hiddenUntil[volume.ID] = time.Now().Add(takes)
	}
	return volume, nil
}

func (v *Volume) toCSI() *csi.Volume {
	answer := &csi.Volume{
		VolumeId: v.ID, CapacityBytes: v.SizeBytes, ContentSource: v.Source,
		VolumeContext: map[string]string{"name": v.Name},
	}
	maps.Copy(answer.GetVolumeContext(), v.Attributes)
	if v.Segment != nil {
		answer.AccessibleTopology = []*csi.Topology{{Segments: v.Segment}}
	}
	return answer
}

func (c Config) knowsMutable(parameters map[string]string) error {
	for _, key := range slices.Sorted(maps.Keys(parameters)) {
		if c.MutableKeys != nil && !slices.Contains(c.MutableKeys, key) {
			return status.Errorf(codes.InvalidArgument, "unknown mutable parameter %q", key)
		}
	}
	return nil
}

// bounded rounds a size up. It returns an error if the result exceeds limit or the maximum of the driver. A zero limit
// means none.
func (c Config) bounded(bytes, limit int64) (int64, error) {
	if c.RoundTo > 0 {
		bytes = (bytes + c.RoundTo - 1) / c.RoundTo * c.RoundTo
	}
	if (limit > 0 && bytes > limit) || (c.MaxVolumeBytes > 0 && bytes > c.MaxVolumeBytes) {
		return 0, status.Errorf(codes.OutOfRange, "a volume of %s is out of range", size(bytes))
	}
	return bytes, nil
}

// place returns the segment for a new volume: the first one with enough capacity, preferred segments first.
func (s *store) place(cfg Config, asked *csi.TopologyRequirement, bytes int64) (map[string]string, error) {
	if cfg.Topology == nil {
		if s.used(nil)+bytes > cfg.CapacityBytes {
			return nil, status.Error(codes.ResourceExhausted, "no capacity")
		}
		return nil, nil //nolint:nilnil // no topology
	}
	wanted := slices.Concat(asked.GetPreferred(), asked.GetRequisite())
	if len(wanted) == 0 {
		wanted = []*csi.Topology{{Segments: cfg.Topology}}
	}
	served := false
	for _, topology := range wanted {
		for _, segment := range cfg.serving(topology.GetSegments()) {
			served = true
			if s.used(segment)+bytes <= cfg.CapacityBytes {
				return segment, nil
			}
		}
	}
	if !served {
		return nil, status.Error(codes.ResourceExhausted, "none of the requested segments is served")
	}
	return nil, status.Error(codes.ResourceExhausted, "no capacity in the requested segments")
}

// serving returns the driver's segments that match a requested one.
func (c Config) serving(asked map[string]string) []map[string]string {
	if c.Segments == nil {
		return []map[string]string{asked}
	}
	var list []map[string]string
	for _, segment := range c.Segments {
		if agree(segment, asked) {
			list = append(list, segment)
		}
	}
	return list
}

func (s *controller) DeleteVolume(_ context.Context, r *csi.DeleteVolumeRequest) (*csi.DeleteVolumeResponse, error) {
	return locked(s.d, CreateDelete, func(cfg Config, s *store) (*csi.DeleteVolumeResponse, error) {
		if r.GetVolumeId() == "" {
			return nil, status.Error(codes.InvalidArgument, "volume id is required")
		}
		if volume := s.volumes[r.GetVolumeId()]; volume != nil && len(volume.Published)+len(volume.Targets) > 0 {
			return nil, status.Errorf(codes.FailedPrecondition, "volume %q is published", r.GetVolumeId())
		}
		if err := s.erase(cfg, r.GetVolumeId()); err != nil {
			return nil, err
		}
		return &csi.DeleteVolumeResponse{}, nil
	})
}

func (s *controller) ListVolumes(_ context.Context, r *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error) {
	return locked(s.d, List, func(cfg Config, s *store) (*csi.ListVolumesResponse, error) {
		listed, err := cfg.Habits.listed(s.listVolumes(), r.GetMaxEntries())
		if err != nil {
			return nil, err
		}
		volumes, next, err := page(listed, r.GetStartingToken(), r.GetMaxEntries(), func(v Volume) string { return v.ID })
		answer := &csi.ListVolumesResponse{NextToken: next}
		for _, volume := range volumes {
			entry := &csi.ListVolumesResponse_Entry{Volume: volume.toCSI()}
			if slices.Contains(cfg.Capabilities, csi.ControllerServiceCapability_RPC_LIST_VOLUMES_PUBLISHED_NODES) {
				entry.Status = &csi.ListVolumesResponse_VolumeStatus{PublishedNodeIds: slices.Sorted(maps.Keys(volume.Published))}
			}
			answer.Entries = append(answer.Entries, entry)
		}
		return answer, err
	})
}

// page returns one page of a list that is sorted by ID. The token contains the ID after which the page starts, so that
// it stays valid when that entry is deleted.
func page[T any](all []T, token string, most int32, id func(T) string) ([]T, string, error) {
	const mark = "after/"
	if token != "" {
		after, ok := strings.CutPrefix(token, mark)
		if !ok {
			return nil, "", status.Errorf(codes.Aborted, "unknown starting token %q", token)
		}
		all = slices.DeleteFunc(all, func(entry T) bool { return id(entry) <= after })
	}
	if most > 0 && len(all) > int(most) {
		return all[:most], mark + id(all[most-1]), nil
	}
	return all, "", nil
}

func (s *controller) GetCapacity(_ context.Context, r *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
	return locked(s.d, Capacity, func(cfg Config, s *store) (*csi.GetCapacityResponse, error) {
		answer := &csi.GetCapacityResponse{}
		segment := r.GetAccessibleTopology().GetSegments()
		switch {
		case cfg.Topology == nil || segment == nil:
			answer.AvailableCapacity = max(cfg.CapacityBytes-s.used(nil), 0)
		default:
			for _, own := range cfg.serving(segment) {
				answer.AvailableCapacity += max(cfg.CapacityBytes-s.used(own), 0)
			}
		}
		if cfg.MaxVolumeBytes > 0 {
			answer.MaximumVolumeSize = wrap(cfg.MaxVolumeBytes)
		}
		return answer, nil
	})
}
