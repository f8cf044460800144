package operations

import (
	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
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

// Source identifies the data source of the volume. The zero value stands for an empty volume.
type Source struct {
	Group     string    `json:"group,omitempty"`
	Kind      string    `json:"kind"`
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	UID       types.UID `json:"uid,omitempty"`
}

// PersistentVolume holds the fields of the future PersistentVolume that come neither from the
// request nor from the driver's response.
type PersistentVolume struct {
	// Provisioner is the provisioner that the StorageClass names.
	Provisioner string `json:"provisioner"`
	// Identity identifies the process that planned the request. It becomes a volume attribute.
	Identity string `json:"identity,omitempty"`
	// Translated reports whether the PersistentVolume is translated to its in-tree form.
	Translated bool `json:"translated,omitempty"`
	// PublishReadonly makes a ReadOnlyMany PersistentVolume read-only.
	PublishReadonly bool `json:"publishReadonly,omitempty"`

	AccessModes   []corev1.PersistentVolumeAccessMode   `json:"accessModes,omitempty"`
	VolumeMode    *corev1.PersistentVolumeMode          `json:"volumeMode,omitempty"`
	FSType        string                                `json:"fsType,omitempty"`
	ReclaimPolicy *corev1.PersistentVolumeReclaimPolicy `json:"reclaimPolicy,omitempty"`
	MountOptions  []string                              `json:"mountOptions,omitempty"`
	VACName       string                                `json:"volumeAttributesClassName,omitempty"`
	Labels        map[string]string                     `json:"labels,omitempty"`
	Annotations   map[string]string                     `json:"annotations,omitempty"`
}

// Operation is what another process needs to repeat a CreateVolume request and save the
// PersistentVolume, even if the claim or its class is changed or deleted. It has no secret values.
type Operation struct {
	// Driver is the name of the CSI driver.
	Driver string `json:"driver"`
	// Node is the node on which the sidecar runs with --node-deployment. Otherwise it is empty.
	Node  string `json:"node,omitempty"`
	Claim Object `json:"claim"`
	Class Object `json:"class"`
	// VolumeName is the name in the request and the name of the PersistentVolume.
	VolumeName string `json:"volumeName"`
	// Request is the CreateVolume request. Its secrets are never encoded.
	Request *csi.CreateVolumeRequest `json:"-"`
	// TopologyReduced reports that the topology requirement was too long to record, so the request
	// has only its first preferred term. The requirement must then be computed again from the
	// topology of the cluster, with that term first.
	TopologyReduced bool `json:"topologyReduced,omitempty"`
	// Secrets refers to the Secrets that the volume uses. A reference is nil if it isn't needed.
	Secrets volume.SecretRefs `json:"-"`
	Source  Source            `json:"source,omitzero"`
	// SelectedNode is the node that the request was made for, if any.
	SelectedNode string `json:"selectedNode,omitempty"`
	// Reschedulable reports whether the scheduler may select another node.
	Reschedulable    bool             `json:"reschedulable,omitempty"`
	PersistentVolume PersistentVolume `json:"persistentVolume"`

	// ClassDigest is a hash of the StorageClass. It is stored in the Lease's status annotation.
	ClassDigest string `json:"-"`
	// Progress is what has happened to the operation so far. It is stored in the same annotation.
	Progress provisioning.Progress `json:"-"`
	// Cleanup is stored in the same annotation, but only by Store.SetCleanup.
	Cleanup Cleanup `json:"-"`
	// Takeover describes the previous holder. It is set in the argument of Listener.Recovered.
	Takeover provisioning.Takeover `json:"-"`
}

// Of returns the operation for a plan, without Driver and Node. The result shares memory with the
// plan, which must not be modified.
func Of(plan *provisioning.Plan) Operation {
	op := Operation{
		Claim:           Object{Namespace: plan.Claim.Namespace, Name: plan.Claim.Name, UID: plan.Claim.UID},
		Class:           Object{Name: plan.Class.Name, UID: plan.Class.UID},
		VolumeName:      plan.VolumeName(),
		Request:         plan.Request,
		TopologyReduced: plan.TopologyReduced,
		ClassDigest:     plan.ClassDigest,
		Secrets:         plan.Secrets,
		SelectedNode:    plan.SelectedNode,
		Reschedulable:   plan.Reschedulable,
		PersistentVolume: PersistentVolume{
			Provisioner:     plan.Class.Provisioner,
			Identity:        plan.Identity,
			Translated:      plan.Translated,
			PublishReadonly: plan.PublishReadonly,
			AccessModes:     plan.Claim.Spec.AccessModes,
			VolumeMode:      plan.Claim.Spec.VolumeMode,
			FSType:          plan.FSType,
			ReclaimPolicy:   plan.Class.ReclaimPolicy,
			MountOptions:    plan.Class.MountOptions,
			VACName:         plan.VACName,
			Labels:          plan.Labels,
			Annotations:     plan.Annotations,
		},
	}

	if ref := plan.Source; ref.Kind != source.None {
		op.Source = Source{
			Group:     ref.Group,
			Kind:      ref.KindName,
			Namespace: ref.Namespace,
			Name:      ref.Name,
			UID:       plan.SourceUID,
		}
	}
	return op
}

// Plan is the reverse of Of. Its claim and class have only the fields that an operation stores.
func (op Operation) Plan() *provisioning.Plan {
	pv := op.PersistentVolume
	claim := &corev1.PersistentVolumeClaim{
		Namespace: op.Claim.Namespace,
		Name:      op.Claim.Name,
		UID:       op.Claim.UID,
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &op.Class.Name,
			AccessModes:      pv.AccessModes,
			VolumeMode:       pv.VolumeMode,
			DataSourceRef:    op.Source.reference(),
		},
	}
	if ref := claim.Spec.DataSourceRef; ref != nil && *ref.Namespace == op.Claim.Namespace {
		claim.Spec.DataSource = &corev1.TypedLocalObjectReference{APIGroup: ref.APIGroup, Kind: ref.Kind, Name: ref.Name}
	}

	plan := &provisioning.Plan{
		Claim: claim,
		Class: &storagev1.StorageClass{
			Name:          op.Class.Name,
			UID:           op.Class.UID,
			Provisioner:   pv.Provisioner,
			ReclaimPolicy: pv.ReclaimPolicy,
			MountOptions:  pv.MountOptions,
		},
		ClassDigest:     op.ClassDigest,
		Request:         op.Request,
		TopologyReduced: op.TopologyReduced,
		Secrets:         op.Secrets,
		SourceUID:       op.Source.UID,
		SelectedNode:    op.SelectedNode,
		Reschedulable:   op.Reschedulable,
		FSType:          pv.FSType,
		VACName:         pv.VACName,
		Labels:          pv.Labels,
		Annotations:     pv.Annotations,
		Translated:      pv.Translated,
		Identity:        pv.Identity,
		PublishReadonly: pv.PublishReadonly,
	}

	// A reference to another namespace was already checked when the operation began.
	plan.Source, _ = source.Of(claim, true /* crossNamespace */)
	return plan
}

// reference returns the source as the dataSourceRef of a claim, or nil if there is no source.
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
