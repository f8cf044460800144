package operations

import (
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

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
