package parity

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
)

// driver configures memdriver for a scenario.
type driver struct {
	// Name is $DRIVER by default.
	Name string `json:"name"`
	// Capabilities are those of the controller service. Default: CREATE_DELETE_VOLUME.
	Capabilities []string `json:"capabilities"`
	// NoController omits CONTROLLER_SERVICE from the plugin capabilities.
	NoController bool `json:"noController"`
	// Topology announces VOLUME_ACCESSIBILITY_CONSTRAINTS.
	Topology bool `json:"topology"`
	// NodeID and, with Topology, NodeSegment are what NodeGetInfo returns.
	NodeID      string            `json:"nodeID"`
	NodeSegment map[string]string `json:"nodeSegment"`
	// Capacity is that of each segment.
	Capacity resource.Quantity `json:"capacity"`
	// IDPrefix and the name of a volume are its ID. Default: "vol-".
	IDPrefix string `json:"idPrefix"`
	// Snapshots are the IDs of those that exist.
	Snapshots []string `json:"snapshots"`
	// Answers change what the driver says. The first that matches a call applies.
	Answers []answer `json:"answers"`
}

// answer changes the response to some calls.
type answer struct {
	// It matches the calls of Method that have these Parameters and this Segment, but only so many Times, if that is set.
	Method     string     `json:"method"`
	Parameters labels.Set `json:"parameters"`
	Segment    labels.Set `json:"segment"`
	Times      int        `json:"times"`

	// Code is the name of a gRPC error, such as Aborted.
	Code string `json:"code"`
	// Late makes the driver do the work before it returns Code, as if the response were lost.
	Late bool `json:"late"`
	// Lag is the time between the work and the response.
	Lag metav1.Duration `json:"lag"`
	// Capacity is the size of the volume, or what GetCapacity has available.
	Capacity          *resource.Quantity   `json:"capacity"`
	MaximumVolumeSize *resource.Quantity   `json:"maximumVolumeSize"`
	VolumeContext     map[string]string    `json:"volumeContext"`
	Topology          *[]map[string]string `json:"topology"`
	NoContentSource   bool                 `json:"noContentSource"`
}

func (d driver) idPrefix() string { return cmp.Or(d.IDPrefix, "vol-") }

// serve starts the driver, without its Answers.
func (d driver) serve(t *testing.T) *memdriver.Driver {
	config := memdriver.Config{
		Name: d.Name, NodeID: d.NodeID, IDPrefix: d.idPrefix(), CapacityBytes: d.Capacity.Value(), RecordSecrets: true,
		NoController: d.NoController,
	}
	for _, name := range d.Capabilities {
		number, known := csi.ControllerServiceCapability_RPC_Type_value[name]
		if !known {
			t.Fatalf("CSI has no controller capability %q", name)
		}
		config.Capabilities = append(config.Capabilities, memdriver.Capability(number))
	}
	if config.Capabilities == nil {
		config.Capabilities = []memdriver.Capability{memdriver.CreateDelete}
	}
	if d.Topology {
		config.Topology = map[string]string{}
		maps.Copy(config.Topology, d.NodeSegment)
	}
	served := memdriver.Serve(t, config)
	for _, id := range d.Snapshots {
		served.AddSnapshot(id)
	}
	served.Add(answer{Method: "CreateVolume"}.rule(t))
	return served
}

func (a answer) rule(t *testing.T) memdriver.Rule {
	for code := codes.OK; code <= codes.Unauthenticated; code++ {
		if code.String() == cmp.Or(a.Code, "OK") {
			return memdriver.Rule{Method: a.Method, Times: a.Times, When: a.matches, Code: code, Late: a.Late, Lag: a.Lag.Duration, Edit: a.edit}
		}
	}
	t.Fatalf("gRPC has no code %q", a.Code)
	return memdriver.Rule{}
}

func (a answer) matches(call memdriver.Call) bool {
	var parameters, segment labels.Set
	switch request := call.Request.(type) {
	case *csi.CreateVolumeRequest:
		parameters = request.GetParameters()
	case *csi.GetCapacityRequest:
		parameters, segment = request.GetParameters(), request.GetAccessibleTopology().GetSegments()
	}
	return a.Parameters.AsSelectorPreValidated().Matches(parameters) && a.Segment.AsSelectorPreValidated().Matches(segment)
}

func (a answer) edit(message proto.Message) proto.Message {
	switch response := message.(type) {
	case *csi.CreateVolumeResponse:
		a.editVolume(response.GetVolume())
	case *csi.GetCapacityResponse:
		if a.Capacity != nil {
			response.AvailableCapacity = a.Capacity.Value()
		}
		if a.MaximumVolumeSize != nil {
			response.MaximumVolumeSize = wrapperspb.Int64(a.MaximumVolumeSize.Value())
		}
	}
	return message
}

func (a answer) editVolume(volume *csi.Volume) {
	// The recorded outcomes have this context, and no topology if neither the request nor the node has one.
	volume.VolumeContext = map[string]string{"backend": "memory"}
	volume.AccessibleTopology = slices.DeleteFunc(volume.AccessibleTopology, func(topology *csi.Topology) bool {
		return len(topology.GetSegments()) == 0
	})
	if a.VolumeContext != nil {
		volume.VolumeContext = a.VolumeContext
	}
	if a.Capacity != nil {
		volume.CapacityBytes = a.Capacity.Value()
	}
	if a.NoContentSource {
		volume.ContentSource = nil
	}
	if a.Topology != nil {
		volume.AccessibleTopology = nil
		for _, segment := range *a.Topology {
			volume.AccessibleTopology = append(volume.AccessibleTopology, &csi.Topology{Segments: segment})
		}
	}
}
