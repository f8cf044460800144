package cluster

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// pv is the transform of the PersistentVolume cache.
func (t *trimmer) pv(obj any) (any, error) {
	pv, ok := obj.(*corev1.PersistentVolume)
	if !ok {
		return obj, nil
	}
	if t.ownPV(pv) {
		t.trimMeta(&pv.ObjectMeta)
		if pv.Spec.CSI != nil {
			t.shrinkPV(pv)
		} else {
			delete(pv.Annotations, wellknown.AnnLastApplied)
		}
		return pv, nil
	}
	f := &foreignPV{
		name: pv.Name, uid: string(pv.UID), resourceVersion: pv.ResourceVersion,
		phase: t.shared(string(pv.Status.Phase)),
	}
	if pv.Spec.CSI != nil {
		f.driver = t.shared(pv.Spec.CSI.Driver)
	}
	if ref := pv.Spec.ClaimRef; ref != nil {
		f.claimNamespace = t.shared(ref.Namespace)
		f.claimName = ref.Name
		f.claimUID = string(ref.UID)
		if strings.HasSuffix(f.name, f.claimUID) {
			f.claimUID = f.name[len(f.name)-len(f.claimUID):]
		}
	}
	return f, nil
}

// shrinkPV removes all fields of a CSI PersistentVolume of this driver that its deletion does not need. A clone reads its
// source PersistentVolume from the API server. Volumes of in-tree plugins keep all fields, because their translation to CSI
// may need any.
func (t *trimmer) shrinkPV(pv *corev1.PersistentVolume) {
	pv.Labels, pv.OwnerReferences = nil, nil
	attributes := neededAttributes(pv)
	pv.Annotations = t.sharedMap(pv.Annotations, neededAnnotations...)
	for i, finalizer := range pv.Finalizers {
		pv.Finalizers[i] = t.shared(finalizer)
	}
	spec := &pv.Spec
	spec.Capacity = nil
	spec.AccessModes = nil
	spec.MountOptions = nil
	spec.VolumeMode = nil
	spec.VolumeAttributesClassName = nil
	spec.StorageClassName = t.shared(spec.StorageClassName)
	spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimPolicy(t.shared(string(spec.PersistentVolumeReclaimPolicy)))
	spec.CSI = &corev1.CSIPersistentVolumeSource{
		Driver: t.shared(spec.CSI.Driver), VolumeHandle: spec.CSI.VolumeHandle,
		VolumeAttributes: t.sharedMap(spec.CSI.VolumeAttributes, attributes...),
	}
	if ref := spec.ClaimRef; ref != nil {
		spec.ClaimRef = &corev1.ObjectReference{
			Kind: wellknown.KindClaim, APIVersion: "v1", Namespace: t.shared(ref.Namespace), Name: ref.Name, UID: ref.UID,
		}
		if strings.HasSuffix(pv.Name, string(ref.UID)) {
			spec.ClaimRef.UID = types.UID(pv.Name[len(pv.Name)-len(ref.UID):])
		}
	}
	pv.Status = corev1.PersistentVolumeStatus{
		Phase:                   corev1.PersistentVolumePhase(t.shared(string(pv.Status.Phase))),
		LastPhaseTransitionTime: pv.Status.LastPhaseTransitionTime,
	}
}

// neededAnnotations are those that the guards of a deletion read, those that its request is made from, and the one that
// tells a volume which Kubernetes has chosen from one that was rebound.
var neededAnnotations = append(guard.Annotations(),
	wellknown.AnnDeletionSecretName, wellknown.AnnDeletionSecretNamespace, storagehelpers.AnnBoundByController)

// neededAttributes returns the keys of the attributes that tell who has made a volume and where its directory is.
func neededAttributes(pv *corev1.PersistentVolume) []string {
	keys := []string{wellknown.AttributeIdentity}
	if directory.OfPV(pv).Path == "" {
		return keys
	}
	for key := range pv.Spec.CSI.VolumeAttributes {
		if directory.ReadsAttribute(key) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// sharedMap returns the entries of m with these keys, in a map that all objects with equal entries share; nil for none.
func (t *trimmer) sharedMap(m map[string]string, keys ...string) map[string]string {
	id := make([]byte, 0, 512)
	for _, key := range keys {
		if value, ok := m[key]; ok {
			id = append(append(id, key...), 0)
			id = append(append(id, value...), 0)
		}
	}
	if len(id) == 0 {
		return nil
	}
	return t.maps.get(string(id), func() map[string]string {
		kept := map[string]string{}
		for _, key := range keys {
			if value, ok := m[key]; ok {
				kept[key] = value
			}
		}
		return kept
	})
}

// ownPV reports whether this driver may have to delete a PersistentVolume or clone it. One that another provisioner created
// for this driver is only cloned. One that an administrator created for a volume of the in-tree plugin may prevent a deletion.
func (t *trimmer) ownPV(pv *corev1.PersistentVolume) bool {
	return (pv.Spec.CSI != nil && t.ours(pv.Spec.CSI.Driver)) ||
		t.ours(pv.Annotations[wellknown.AnnProvisionedBy]) || t.ours(pv.Annotations[wellknown.AnnMigratedTo]) ||
		t.handle(pv) != ""
}

// pvHandles is the index function for InformersConfig.Handle.
func (t *trimmer) pvHandles(obj any) ([]string, error) {
	if pv, ok := obj.(*corev1.PersistentVolume); ok {
		if handle := t.handle(pv); handle != "" {
			return []string{handle}, nil
		}
	}
	return nil, nil
}

// releasedPrefix comes before the path in the key for Informers.ReleasedPVsByPath. No path begins with a slash.
const releasedPrefix = "/released/"

// pvPaths is the index function for Informers.PVsByPath and ReleasedPVsByPath. Most drivers have no entry in it.
func pvPaths(obj any) ([]string, error) {
	pv, ok := obj.(*corev1.PersistentVolume)
	if !ok {
		return nil, nil
	}
	switch path := directory.OfPV(pv).Path; {
	case path == "":
		return nil, nil
	case volume.ShouldDelete(pv):
		return []string{path, releasedPrefix + path}, nil
	default:
		return []string{path}, nil
	}
}

// foreignPV has the stored fields of a PersistentVolume of another driver, which show that its name is in use.
type foreignPV struct {
	name, uid, resourceVersion, phase, driver string

	claimNamespace, claimName, claimUID string
}

// GetObjectMeta implements metav1.ObjectMetaAccessor, which the informer needs.
func (f *foreignPV) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{Name: f.name, UID: types.UID(f.uid), ResourceVersion: f.resourceVersion}
}

// pv returns f as a PersistentVolume.
func (f *foreignPV) pv() *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: f.name, UID: types.UID(f.uid), ResourceVersion: f.resourceVersion},
		Status:     corev1.PersistentVolumeStatus{Phase: corev1.PersistentVolumePhase(f.phase)},
	}
	if f.driver != "" {
		pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: f.driver}
	}
	if f.claimName != "" {
		pv.Spec.ClaimRef = &corev1.ObjectReference{
			Kind: wellknown.KindClaim, APIVersion: "v1",
			Namespace: f.claimNamespace, Name: f.claimName, UID: types.UID(f.claimUID),
		}
	}
	return pv
}

// asPV converts an object of the PersistentVolume cache; nil for any other object.
func asPV(obj any) *corev1.PersistentVolume {
	switch obj := obj.(type) {
	case *corev1.PersistentVolume:
		return obj
	case *foreignPV:
		return obj.pv()
	}
	return nil
}

// attachment is the transform of the VolumeAttachment cache.
func (t *trimmer) attachment(obj any) (any, error) {
	attachment, ok := obj.(*storagev1.VolumeAttachment)
	if !ok {
		return obj, nil
	}
	return &storagev1.VolumeAttachment{
		ObjectMeta: metav1.ObjectMeta{
			Name: attachment.Name, UID: attachment.UID, ResourceVersion: attachment.ResourceVersion,
			DeletionTimestamp: attachment.DeletionTimestamp,
		},
		Spec: storagev1.VolumeAttachmentSpec{
			Attacher: t.shared(attachment.Spec.Attacher), NodeName: t.shared(attachment.Spec.NodeName),
			Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: attachment.Spec.Source.PersistentVolumeName},
		},
	}, nil
}
