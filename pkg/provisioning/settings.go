package provisioning

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Settings are the options and the driver's properties that apply to all claims. They never change.
type Settings struct {
	// Driver is the name of the driver. InTree is that of the in-tree plugin that it replaces; empty for none.
	Driver, InTree string
	Capabilities   Capabilities
	// Identity is the identity of this process. It is a volume attribute of each PersistentVolume.
	Identity string
	// VolumeNamePrefix and VolumeNameUUIDLength form the names of volumes (--volume-name-prefix, --volume-name-uuid-length).
	// volume.CheckNaming must accept them.
	VolumeNamePrefix     string
	VolumeNameUUIDLength int
	// VolumeNameTemplate takes the place of the prefix if it has a text. Its Check must accept it.
	VolumeNameTemplate volume.NameTemplate
	// DefaultFSType is used if the StorageClass names no file system type (--default-fstype); empty for none.
	DefaultFSType string
	// ExtraCreateMetadata adds the names of claim and PersistentVolume to the parameters (--extra-create-metadata).
	ExtraCreateMetadata bool
	// CreateMetadata selects the annotations and labels of the claim that the driver gets (--create-metadata-annotations,
	// --create-metadata-labels), CopyToPV those that are copied to the PersistentVolume (--pv-copy-annotations, --pv-copy-labels).
	CreateMetadata, CopyToPV volume.ClaimKeys
	// PublishReadonly makes ReadOnlyMany PersistentVolumes read-only (--controller-publish-readonly).
	PublishReadonly bool
	// PreventModeConversion refuses to restore a snapshot with another volume mode (--prevent-volume-mode-conversion).
	PreventModeConversion bool
	// GrowToSourceSize raises the requested size to that of the data source (--grow-to-source-size).
	GrowToSourceSize bool
	// CrossNamespace allows data sources in other namespaces (feature gate CrossNamespaceVolumeDataSource).
	CrossNamespace bool
	// StrictTopology, ImmediateTopology, KeepNodeTopology and TopologyOptional are the flags of these names.
	StrictTopology, ImmediateTopology, KeepNodeTopology, TopologyOptional bool
	// DeleteDelay is how long a released volume is kept unless its StorageClass says otherwise (--delete-delay).
	DeleteDelay time.Duration
	// DeletionSecretNamespaces are the namespaces of the secrets for DeleteVolume (--deletion-secret-namespaces); empty allows all.
	DeletionSecretNamespaces []string
}

// Capabilities are the capabilities of the driver that decisions depend on.
type Capabilities struct {
	// ControllerService is a capability of the plugin; the others are those of the controller.
	ControllerService                                 bool
	CreateDeleteVolume, Snapshot, Clone, Modify       bool
	PublishUnpublish, SingleNodeMultiWriter, Topology bool
}

// Ours reports whether this driver provisions the claim.
func (s Settings) Ours(claim *corev1.PersistentVolumeClaim) bool {
	return volume.OwnedClaim(claim, s.Driver, s.InTree)
}

// OursPV reports whether this driver deletes the PersistentVolume.
func (s Settings) OursPV(pv *corev1.PersistentVolume) bool {
	return volume.Owned(pv, s.Driver, s.InTree)
}

// Serves reports whether the provisioner is the driver or its in-tree plugin.
func (s Settings) Serves(provisioner string) bool {
	return provisioner != "" && (provisioner == s.Driver || provisioner == s.InTree)
}

// Placement is the selected node of a claim, with what is known from an earlier operation.
type Placement struct {
	// Node is the selected node; empty for none.
	Node string
	// Hint is the first preferred topology segment of the operation; nil for none.
	Hint map[string]string
	// Outstanding reports that an earlier CreateVolume call may still be running.
	Outstanding bool
}

// TopologyRequest returns the input for the topology requirement of the claim. class is the translated StorageClass.
func (s Settings) TopologyRequest(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, where Placement) topology.Request {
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
