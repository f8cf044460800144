package operations

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"
)

// requestJSON is a CreateVolumeRequest without its secrets, in the JSON form of Protocol Buffers. protojson would add 0.2 MB to the
// program.
type requestJSON struct {
	Name                      string             `json:"name,omitempty"`
	CapacityRange             *rangeJSON         `json:"capacityRange,omitempty"`
	VolumeCapabilities        []capabilityJSON   `json:"volumeCapabilities,omitempty"`
	Parameters                map[string]string  `json:"parameters,omitempty"`
	VolumeContentSource       *contentSourceJSON `json:"volumeContentSource,omitempty"`
	AccessibilityRequirements *requirementsJSON  `json:"accessibilityRequirements,omitempty"`
	MutableParameters         map[string]string  `json:"mutableParameters,omitempty"`
}

type rangeJSON struct {
	RequiredBytes int64 `json:"requiredBytes,string,omitempty"`
	LimitBytes    int64 `json:"limitBytes,string,omitempty"`
}

type capabilityJSON struct {
	Block      *struct{}       `json:"block,omitempty"`
	Mount      *mountJSON      `json:"mount,omitempty"`
	AccessMode *accessModeJSON `json:"accessMode,omitempty"`
}

type mountJSON struct {
	FsType           string   `json:"fsType,omitempty"`
	MountFlags       []string `json:"mountFlags,omitempty"`
	VolumeMountGroup string   `json:"volumeMountGroup,omitempty"`
}

type accessModeJSON struct {
	Mode string `json:"mode,omitempty"`
}

type contentSourceJSON struct {
	Snapshot *snapshotJSON `json:"snapshot,omitempty"`
	Volume   *volumeJSON   `json:"volume,omitempty"`
}

type snapshotJSON struct {
	SnapshotID string `json:"snapshotId,omitempty"`
}

type volumeJSON struct {
	VolumeID string `json:"volumeId,omitempty"`
}

type requirementsJSON struct {
	Requisite []topologyJSON `json:"requisite,omitempty"`
	Preferred []topologyJSON `json:"preferred,omitempty"`
}

type topologyJSON struct {
	Segments map[string]string `json:"segments,omitempty"`
}

// MarshalRequest returns the request as JSON without its secrets. The same request always gives the same text. It returns an error if a
// string is not valid UTF-8.
func MarshalRequest(req *csi.CreateVolumeRequest) ([]byte, error) {
	return requestToJSON(req, req.GetAccessibilityRequirements()).marshal()
}

func (r requestJSON) marshal() ([]byte, error) {
	req, err := r.request()
	if err != nil {
		return nil, err
	}
	// encoding/json replaces invalid UTF-8 without an error, Protocol Buffers refuse it.
	if _, err := proto.Marshal(req); err != nil {
		return nil, err
	}
	return json.Marshal(r)
}

// requestToJSON converts the request with this topology requirement instead of its own; nil means none.
func requestToJSON(req *csi.CreateVolumeRequest, requirement *csi.TopologyRequirement) requestJSON {
	r := requestJSON{Name: req.GetName(), Parameters: req.GetParameters(), MutableParameters: req.GetMutableParameters()}
	if capacity := req.GetCapacityRange(); capacity != nil {
		r.CapacityRange = &rangeJSON{RequiredBytes: capacity.GetRequiredBytes(), LimitBytes: capacity.GetLimitBytes()}
	}
	for _, capability := range req.GetVolumeCapabilities() {
		r.VolumeCapabilities = append(r.VolumeCapabilities, capabilityToJSON(capability))
	}
	if source := req.GetVolumeContentSource(); source != nil {
		r.VolumeContentSource = &contentSourceJSON{}
		switch {
		case source.GetSnapshot() != nil:
			r.VolumeContentSource.Snapshot = &snapshotJSON{SnapshotID: source.GetSnapshot().GetSnapshotId()}
		case source.GetVolume() != nil:
			r.VolumeContentSource.Volume = &volumeJSON{VolumeID: source.GetVolume().GetVolumeId()}
		}
	}
	if requirement != nil {
		r.AccessibilityRequirements = &requirementsJSON{Requisite: termsToJSON(requirement.GetRequisite()), Preferred: termsToJSON(requirement.GetPreferred())}
	}
	return r
}

func termsToJSON(terms []*csi.Topology) (list []topologyJSON) {
	for _, term := range terms {
		list = append(list, topologyJSON{Segments: term.GetSegments()})
	}
	return list
}

func capabilityToJSON(c *csi.VolumeCapability) capabilityJSON {
	var j capabilityJSON
	switch {
	case c.GetMount() != nil:
		m := c.GetMount()
		j.Mount = &mountJSON{FsType: m.GetFsType(), MountFlags: m.GetMountFlags(), VolumeMountGroup: m.GetVolumeMountGroup()}
	case c.GetBlock() != nil:
		j.Block = &struct{}{}
	}
	if mode := c.GetAccessMode(); mode != nil {
		j.AccessMode = &accessModeJSON{}
		if mode.GetMode() != csi.VolumeCapability_AccessMode_UNKNOWN {
			j.AccessMode.Mode = mode.GetMode().String() // the number of an unnamed mode
		}
	}
	return j
}

// unmarshalRequest is the reverse of MarshalRequest. It returns an error for unknown fields.
func unmarshalRequest(text []byte) (*csi.CreateVolumeRequest, error) {
	var r requestJSON
	if err := unmarshalStrict(text, &r); err != nil {
		return nil, err
	}
	return r.request()
}

func (r requestJSON) request() (*csi.CreateVolumeRequest, error) {
	req := &csi.CreateVolumeRequest{Name: r.Name, Parameters: r.Parameters, MutableParameters: r.MutableParameters}
	if r.CapacityRange != nil {
		req.CapacityRange = &csi.CapacityRange{RequiredBytes: r.CapacityRange.RequiredBytes, LimitBytes: r.CapacityRange.LimitBytes}
	}
	for _, j := range r.VolumeCapabilities {
		capability, err := j.capability()
		if err != nil {
			return nil, err
		}
		req.VolumeCapabilities = append(req.VolumeCapabilities, capability)
	}
	if s := r.VolumeContentSource; s != nil {
		req.VolumeContentSource = &csi.VolumeContentSource{}
		switch {
		case s.Snapshot != nil && s.Volume != nil:
			return nil, fmt.Errorf("volumeContentSource has two sources")
		case s.Snapshot != nil:
			req.VolumeContentSource.Type = &csi.VolumeContentSource_Snapshot{Snapshot: &csi.VolumeContentSource_SnapshotSource{SnapshotId: s.Snapshot.SnapshotID}}
		case s.Volume != nil:
			req.VolumeContentSource.Type = &csi.VolumeContentSource_Volume{Volume: &csi.VolumeContentSource_VolumeSource{VolumeId: s.Volume.VolumeID}}
		}
	}
	if r.AccessibilityRequirements != nil {
		req.AccessibilityRequirements = &csi.TopologyRequirement{
			Requisite: termsFromJSON(r.AccessibilityRequirements.Requisite), Preferred: termsFromJSON(r.AccessibilityRequirements.Preferred),
		}
	}
	return req, nil
}

func termsFromJSON(list []topologyJSON) (terms []*csi.Topology) {
	for _, term := range list {
		terms = append(terms, &csi.Topology{Segments: term.Segments})
	}
	return terms
}

func (j capabilityJSON) capability() (*csi.VolumeCapability, error) {
	c := &csi.VolumeCapability{}
	switch {
	case j.Mount != nil && j.Block != nil:
		return nil, fmt.Errorf("a volume capability has two access types")
	case j.Mount != nil:
		c.AccessType = &csi.VolumeCapability_Mount{Mount: &csi.VolumeCapability_MountVolume{
			FsType: j.Mount.FsType, MountFlags: j.Mount.MountFlags, VolumeMountGroup: j.Mount.VolumeMountGroup,
		}}
	case j.Block != nil:
		c.AccessType = &csi.VolumeCapability_Block{Block: &csi.VolumeCapability_BlockVolume{}}
	}
	if j.AccessMode == nil {
		return c, nil
	}
	c.AccessMode = &csi.VolumeCapability_AccessMode{}
	if name := j.AccessMode.Mode; name != "" {
		mode, known := csi.VolumeCapability_AccessMode_Mode_value[name]
		if !known {
			number, err := strconv.ParseInt(name, 10, 32)
			if err != nil {
				return nil, fmt.Errorf("unknown access mode %q", name)
			}
			mode = int32(number)
		}
		c.AccessMode.Mode = csi.VolumeCapability_AccessMode_Mode(mode)
	}
	return c, nil
}

// unmarshalStrict returns an error for unknown fields: without them the request would be another one.
func unmarshalStrict(text []byte, into any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}
