package operations

import (
	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Version is the version of the JSON format that this program writes. Each new field needs a new version, because an older program must not
// replay a request that it reads only in part.
const Version = 1

// Object identifies an API object. Namespace is empty for cluster-scoped objects.
type Object struct {
	Namespace string    `json:"namespace,omitempty"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid"`
}

// Source identifies the data source of the volume. The zero value means an empty volume.
type Source struct {
	Group     string    `json:"group,omitempty"`
	Kind      string    `json:"kind"`
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid,omitempty"`
}

// PersistentVolume holds the fields of the PersistentVolume that come neither from the request nor from the driver's response. Empty
// fields are not set.
type PersistentVolume struct {
	Provisioner     string                                `json:"provisioner"`
	Identity        string                                `json:"identity,omitempty"`
	Translated      bool                                  `json:"translated,omitempty"`
	PublishReadonly bool                                  `json:"publishReadonly,omitempty"`
	AccessModes     []corev1.PersistentVolumeAccessMode   `json:"accessModes,omitempty"`
	VolumeMode      *corev1.PersistentVolumeMode          `json:"volumeMode,omitempty"`
	FSType          string                                `json:"fsType,omitempty"`
	ReclaimPolicy   *corev1.PersistentVolumeReclaimPolicy `json:"reclaimPolicy,omitempty"`
	MountOptions    []string                              `json:"mountOptions,omitempty"`
	VACName         string                                `json:"volumeAttributesClassName,omitempty"`
	Labels          map[string]string                     `json:"labels,omitempty"`
	Annotations     map[string]string                     `json:"annotations,omitempty"`
}

// Operation is what another process needs to repeat a CreateVolume request and to save the PersistentVolume, even if the claim and the
// class have been changed or deleted. It contains no secret values.
type Operation struct {
	// Driver is the name of the CSI driver. Node is set in node deployment only.
	Driver string `json:"driver"`
	Node   string `json:"node,omitempty"`
	// Claim is the PersistentVolumeClaim, Class its StorageClass.
	Claim Object `json:"claim"`
	Class Object `json:"class"`
	// VolumeName is the name in the request and the name of the PersistentVolume.
	VolumeName string `json:"volumeName"`
	// Request is the CreateVolume request. Its secrets are never encoded.
	Request *csi.CreateVolumeRequest `json:"-"`
	// TopologyReduced is set if the topology requirement was too long: the request has only its first preferred term. The
	// requirement must then be computed again from the topology of the cluster, with that term first.
	TopologyReduced bool `json:"topologyReduced,omitempty"`
	// Secrets are references; nil means none.
	Secrets volume.SecretRefs `json:"-"`
	Source  Source            `json:"source,omitzero"`
	// SelectedNode is the node that the request was made for; empty means none. Reschedulable is set if the scheduler may
	// select another one.
	SelectedNode     string           `json:"selectedNode,omitempty"`
	Reschedulable    bool             `json:"reschedulable,omitempty"`
	PersistentVolume PersistentVolume `json:"persistentVolume"`

	// ClassDigest and Progress are stored in an annotation of their own.
	ClassDigest string                `json:"-"`
	Progress    provisioning.Progress `json:"-"`
	// Takeover is set for an operation that Listener.Recovered is called with.
	Takeover provisioning.Takeover `json:"-"`
}
