package memdriver

import (
	"errors"
	"maps"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
)

// Capability is the type of controller capabilities.
type Capability = csi.ControllerServiceCapability_RPC_Type

// Short names for controller capabilities.
const (
	CreateDelete = csi.ControllerServiceCapability_RPC_CREATE_DELETE_VOLUME
	Publish      = csi.ControllerServiceCapability_RPC_PUBLISH_UNPUBLISH_VOLUME
	List         = csi.ControllerServiceCapability_RPC_LIST_VOLUMES
	Capacity     = csi.ControllerServiceCapability_RPC_GET_CAPACITY
	Snapshot     = csi.ControllerServiceCapability_RPC_CREATE_DELETE_SNAPSHOT
	ListSnapshot = csi.ControllerServiceCapability_RPC_LIST_SNAPSHOTS
	Clone        = csi.ControllerServiceCapability_RPC_CLONE_VOLUME
	Modify       = csi.ControllerServiceCapability_RPC_MODIFY_VOLUME
	Expand       = csi.ControllerServiceCapability_RPC_EXPAND_VOLUME
	MultiWriter  = csi.ControllerServiceCapability_RPC_SINGLE_NODE_MULTI_WRITER
)

// DefaultName is the default name of the driver.
const DefaultName = "mem.csi.example.com"

// AllCapabilities returns all capabilities that the driver supports.
func AllCapabilities() []Capability {
	return []Capability{CreateDelete, Publish, List, Capacity, Snapshot, ListSnapshot, Clone, Modify, Expand, MultiWriter}
}

// Config configures the driver. The zero value, plus a socket, is a driver without topology and attachments.
type Config struct {
	// Name is the plugin name. Default: DefaultName. To return an empty name, use a Rule.
	Name string
	// Socket is the path of the Unix socket. Required by New.
	Socket string
	// Dir is the directory for the content of volumes: directories, and sparse files with loop devices for block
	// volumes. With Dir, the driver stages, publishes and expands volumes, copies data for snapshots and clones, and
	// loads the volumes of an earlier Driver with the same directory. Needs Linux and root. Empty: volumes have no
	// content.
	Dir string
	// Registration is the plugins_registry directory of a kubelet. Empty: the driver is not registered.
	Registration string
	// NodeID is the node ID that NodeGetInfo returns. Default: "node-1".
	NodeID string
	// Capabilities are the controller capabilities. Nil: all except Publish, which needs an external attacher. Empty
	// but not nil: none.
	Capabilities []Capability
	// NoController omits CONTROLLER_SERVICE from the plugin capabilities.
	NoController bool
	// Topology is the topology segment of the node, which NodeGetInfo returns. If it is not nil, the plugin has the
	// capability VOLUME_ACCESSIBILITY_CONSTRAINTS and volumes have an accessible topology.
	Topology map[string]string
	// Segments are the topology segments in which volumes can be created. Nil: all segments.
	Segments []map[string]string
	// CapacityBytes is the capacity of each segment. Zero: 1 PiB.
	CapacityBytes int64
	// MaxVolumeBytes is the maximum size of a volume, which GetCapacity returns. Zero: no limit.
	MaxVolumeBytes int64
	// RoundTo rounds volume sizes up to a multiple of this size. Zero: sizes are not rounded.
	RoundTo int64
	// MutableKeys are the supported mutable parameters. Nil: all.
	MutableKeys []string
	// IDPrefix, if not empty, makes the ID of a volume this prefix and its name, whatever the order of the calls.
	IDPrefix string
	// RecordSecrets leaves the values of secrets in the recorded requests.
	RecordSecrets bool
	// NotReady makes Probe return ready=false.
	NotReady bool
	// Habits imitate what some real drivers do.
	Habits Habits
	// Observe, if not nil, is called after each call, in the order in which calls end, and never concurrently. It must
	// not call methods of the Driver.
	Observe func(Call)
}

const pebibyte = 1 << 50

func (c Config) complete() (Config, error) {
	if c.Socket == "" {
		return c, errors.New("memdriver: no socket path")
	}
	if c.Name == "" {
		c.Name = DefaultName
	}
	if c.NodeID == "" {
		c.NodeID = "node-1"
	}
	if c.Capabilities == nil {
		c.Capabilities = slices.DeleteFunc(AllCapabilities(), func(have Capability) bool { return have == Publish })
	}
	if c.CapacityBytes == 0 {
		c.CapacityBytes = pebibyte
	}
	c.Topology = maps.Clone(c.Topology)
	return c, nil
}

func (c Config) can(capability Capability) bool { return slices.Contains(c.Capabilities, capability) }
