package operations

import (
	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Version is the version of the JSON format that this program writes. A new field is optional and
// keeps the version. An older program refuses only the records that have the field, so it never
// replays a request that it has read in part.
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

// Of returns the operation of a plan, without Driver and Node. It shares memory with the plan, which is read-only.
func Of(p *provisioning.Plan) Operation {
	op := Operation{
		Claim:           Object{Namespace: p.Claim.Namespace, Name: p.Claim.Name, UID: p.Claim.UID},
		Class:           Object{Name: p.Class.Name, UID: p.Class.UID},
		VolumeName:      p.VolumeName(),
		Request:         p.Request,
		TopologyReduced: p.TopologyReduced,
		ClassDigest:     p.ClassDigest,
		Secrets:         p.Secrets,
		SelectedNode:    p.SelectedNode,
		Reschedulable:   p.Reschedulable,
		PersistentVolume: PersistentVolume{
			Provisioner: p.Class.Provisioner, Identity: p.Identity, Translated: p.Translated, PublishReadonly: p.PublishReadonly,
			AccessModes: p.Claim.Spec.AccessModes, VolumeMode: p.Claim.Spec.VolumeMode, FSType: p.FSType,
			ReclaimPolicy: p.Class.ReclaimPolicy, MountOptions: p.Class.MountOptions, VACName: p.VACName,
			Labels: p.Labels, Annotations: p.Annotations,
		},
	}
	if ref := p.Source; ref.Kind != source.None {
		op.Source = Source{Group: ref.Group, Kind: ref.KindName, Namespace: ref.Namespace, Name: ref.Name, UID: p.SourceUID}
	}
	return op
}

// Plan is the reverse of Of. The claim and the class have only the fields that an operation holds.
func (op Operation) Plan() *provisioning.Plan {
	pv := op.PersistentVolume
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: op.Claim.Namespace, Name: op.Claim.Name, UID: op.Claim.UID},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &op.Class.Name, AccessModes: pv.AccessModes, VolumeMode: pv.VolumeMode, DataSourceRef: op.Source.reference(),
		},
	}
	if ref := claim.Spec.DataSourceRef; ref != nil && *ref.Namespace == op.Claim.Namespace {
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{APIGroup: ref.APIGroup, Kind: ref.Kind, Name: ref.Name}
	}
	p := &provisioning.Plan{
		Claim: claim,
		Class: &storagev1.StorageClass{
			ObjectMeta:  metav1.ObjectMeta{Name: op.Class.Name, UID: op.Class.UID},
			Provisioner: pv.Provisioner, ReclaimPolicy: pv.ReclaimPolicy, MountOptions: pv.MountOptions,
		},
		ClassDigest: op.ClassDigest,
		Request:     op.Request, TopologyReduced: op.TopologyReduced, Secrets: op.Secrets, SourceUID: op.Source.UID,
		SelectedNode: op.SelectedNode, Reschedulable: op.Reschedulable, FSType: pv.FSType, VACName: pv.VACName,
		Labels: pv.Labels, Annotations: pv.Annotations, Translated: pv.Translated, Identity: pv.Identity, PublishReadonly: pv.PublishReadonly,
	}
	p.Source, _ = source.Of(claim, true) // references across namespaces were checked when the operation began
	return p
}

// reference returns the dataSourceRef of the claim, nil for an empty volume.
func (s Source) reference() *corev1.TypedObjectReference {
	if s.Kind == "" {
		return nil
	}
	ref := &corev1.TypedObjectReference{Kind: s.Kind, Name: s.Name, Namespace: &s.Namespace}
	if s.Group != "" {
		ref.APIGroup = &s.Group
	}
	return ref
}
