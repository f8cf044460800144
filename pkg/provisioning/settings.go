package provisioning

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Settings are the flags and the properties of the driver that apply to all claims. They never change.
type Settings struct {
	// Driver is the name of the CSI driver.
	Driver string
	// InTree is the name of the in-tree plugin that the driver replaces, if any.
	InTree       string
	Capabilities Capabilities
	// Identity identifies this process. It becomes a volume attribute of each PersistentVolume.
	Identity string

	// VolumeNamePrefix and VolumeNameUUIDLength form the names of volumes (--volume-name-prefix,
	// --volume-name-uuid-length). They must have passed volume.CheckNaming.
	VolumeNamePrefix     string
	VolumeNameUUIDLength int
	// VolumeNameTemplate replaces the prefix if its Text is set. It must have passed its Check method.
	VolumeNameTemplate volume.NameTemplate

	// DefaultFSType, if set, applies if the class names no file system type (--default-fstype).
	DefaultFSType string
	// ExtraCreateMetadata adds the names of the claim and the PersistentVolume to the parameters
	// (--extra-create-metadata).
	ExtraCreateMetadata bool
	// CreateMetadata selects the claim's annotations and labels that are passed to the driver
	// (--create-metadata-annotations, --create-metadata-labels).
	CreateMetadata volume.ClaimKeys
	// CopyToPV selects the claim's annotations and labels that are copied to the PersistentVolume
	// (--pv-copy-annotations, --pv-copy-labels).
	CopyToPV volume.ClaimKeys
	// PublishReadonly makes ReadOnlyMany PersistentVolumes read-only (--controller-publish-readonly).
	PublishReadonly bool

	// PreventModeConversion refuses to restore a snapshot with a different volume mode
	// (--prevent-volume-mode-conversion).
	PreventModeConversion bool
	// GrowToSourceSize raises the requested size to that of the data source (--grow-to-source-size).
	GrowToSourceSize bool
	// CrossNamespace allows data sources in other namespaces (CrossNamespaceVolumeDataSource gate).
	CrossNamespace bool

	// StrictTopology requests only the topology of the selected node (--strict-topology).
	StrictTopology bool
	// ImmediateTopology requests the topology of the whole cluster if there is neither a selected
	// node nor allowedTopologies (--immediate-topology).
	ImmediateTopology bool
	// KeepNodeTopology checks allowedTopologies against the labels of the selected node, and
	// prefers that node's whole topology (--keep-node-topology).
	KeepNodeTopology bool
	// TopologyOptional allows a request without topology if the driver is registered without
	// topology keys and the class has no allowedTopologies (--topology-optional).
	TopologyOptional bool

	// DeleteDelay is how long a released volume is kept unless its class overrides it
	// (--delete-delay).
	DeleteDelay time.Duration
	// DeletionSecretNamespaces are the namespaces from which Secrets for DeleteVolume may be read
	// (--deletion-secret-namespaces). An empty list allows all namespaces.
	DeletionSecretNamespaces []string
}

// Capabilities are the CSI capabilities of the driver that decisions depend on. ControllerService
// and Topology (VOLUME_ACCESSIBILITY_CONSTRAINTS) are plugin capabilities, and the others are
// capabilities of the controller service.
type Capabilities struct {
	ControllerService     bool
	CreateDeleteVolume    bool
	Snapshot              bool
	Clone                 bool
	Modify                bool
	PublishUnpublish      bool
	SingleNodeMultiWriter bool
	Topology              bool
}

// Ours reports whether this driver provisions the claim.
func (s Settings) Ours(claim *corev1.PersistentVolumeClaim) bool {
	return volume.OwnedClaim(claim, s.Driver, s.InTree)
}

// OursPV reports whether this driver deletes the PersistentVolume.
func (s Settings) OursPV(pv *corev1.PersistentVolume) bool {
	return volume.Owned(pv, s.Driver, s.InTree)
}

// Serves reports whether provisioner names the driver, or the in-tree plugin that it replaces.
func (s Settings) Serves(provisioner string) bool {
	return provisioner != "" && (provisioner == s.Driver || provisioner == s.InTree)
}

// Placement is the selected node of a claim, with what is known from earlier CreateVolume calls.
type Placement struct {
	// Node is the selected node, if any.
	Node string
	// Hint is the most preferred topology segment of the earlier request, if any.
	Hint map[string]string
	// Outstanding reports that an earlier CreateVolume call may still be running.
	Outstanding bool
}

// TopologyRequest returns the input from which the claim's topology requirement is computed. class
// must already be translated to CSI.
func (s Settings) TopologyRequest(
	claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where Placement,
) topology.Request {
	return topology.Request{
		ClaimName:         claim.Name,
		ClaimUID:          claim.UID,
		AllowedTopologies: class.AllowedTopologies,
		SelectedNode:      where.Node,
		Hint:              where.Hint,
		Strict:            s.StrictTopology,
		Immediate:         s.ImmediateTopology,
		KeepNodeTopology:  s.KeepNodeTopology,
		Optional:          s.TopologyOptional,
	}
}
