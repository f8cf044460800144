package cluster

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// foreignPV is the compact form in which the cache stores a PersistentVolume of another driver. It
// keeps little more than is needed to show that the name is taken, and by which claim.
type foreignPV struct {
	name            string
	uid             string
	resourceVersion string
	phase           string
	driver          string

	claimNamespace string
	claimName      string
	claimUID       string
}

func (t *trimmer) foreignPV(pv *corev1.PersistentVolume) *foreignPV {
	f := &foreignPV{
		name:            pv.Name,
		uid:             string(pv.UID),
		resourceVersion: pv.ResourceVersion,
		phase:           t.shared(string(pv.Status.Phase)),
	}
	if pv.Spec.CSI != nil {
		f.driver = t.shared(pv.Spec.CSI.Driver)
	}
	if ref := pv.Spec.ClaimRef; ref != nil {
		f.claimNamespace = t.shared(ref.Namespace)
		f.claimName = ref.Name
		f.claimUID = sharedSuffix(string(ref.UID), pv.Name)
	}
	return f
}

// GetObjectMeta implements metav1.ObjectMetaAccessor, which the informer needs.
func (f *foreignPV) GetObjectMeta() metav1.Object {
	return &metav1.ObjectMeta{Name: f.name, UID: types.UID(f.uid), ResourceVersion: f.resourceVersion}
}

// pv returns f as a PersistentVolume.
func (f *foreignPV) pv() *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{
		Name:            f.name,
		UID:             types.UID(f.uid),
		ResourceVersion: f.resourceVersion,
		Status:          corev1.PersistentVolumeStatus{Phase: corev1.PersistentVolumePhase(f.phase)},
	}
	if f.driver != "" {
		pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: f.driver}
	}
	if f.claimName != "" {
		pv.Spec.ClaimRef = claimRef(f.claimNamespace, f.claimName, f.claimUID)
	}
	return pv
}
