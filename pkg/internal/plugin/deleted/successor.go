package deleted

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// isVanishing reports whether the PersistentVolume of a deleted claim is Terminating, and its data is certain to be intact.
func (v *volume) isVanishing() bool {
	return v.pv.DeletionTimestamp != nil && (v.heldBy != nil || v.awaitsDetach())
}

// mayBeVanishing reports whether isVanishing is unknown.
func (v *volume) mayBeVanishing() bool {
	return v.pv.DeletionTimestamp != nil && v.heldBy == nil && v.mayAwaitDetach()
}

var errAttachmentsUnknown = errors.New("whether the volume can be saved is unknown, because its VolumeAttachments cannot be listed")

// unknownFate returns the error about a volume that mayBeVanishing.
func (v *volume) unknownFate() error {
	err := fmt.Errorf("PersistentVolume %s is being deleted, and %w: %w", v.pv.Name, errAttachmentsUnknown, v.attachmentsErr)
	if mayLackPermission(v.attachmentsErr) {
		return withAdministrator(err)
	}
	return fmt.Errorf("%w. Keep the pods running, and run the command again", err)
}

// vanishesWithRetain reports whether only the provisioner's finalizer keeps the Terminating
// PersistentVolume. The sidecar removes that finalizer from a volume with Retain.
func (v *volume) vanishesWithRetain() bool {
	// Without a claim, Kubernetes is about to remove its own finalizers.
	lasting := filter(v.pv.Finalizers, func(name string) bool {
		return name != undo.FinalizerPVInUse && name != metav1.FinalizerDeleteDependents
	})
	return v.isVanishing() && v.heldBy == nil && slices.Equal(lasting, []string{wellknown.FinalizerPV})
}

// checkRecreatable returns why the vanishing PersistentVolume must not be recreated, or nil.
func (s *snapshot) checkRecreatable(v *volume, r request) error {
	// Rebinding compares the ages of volume and namespace, so it would take the new PersistentVolume for this tenant's.
	// A namespace that has yet to be created is newer than that one too.
	mayBeAnotherTenant := !s.namespaces[v.claim.Namespace].missing && v.heldBy == nil && v.boundTo == nil && !r.trustNamespace
	if distrust := s.distrust(v); distrust != "" && mayBeAnotherTenant {
		return fmt.Errorf("%s. If that is acceptable, add --trust-namespace", distrust)
	}
	return checkRemovable(v.pv)
}

// checkRemovable returns an error unless it is harmless to remove the finalizers of the Terminating PersistentVolume.
func checkRemovable(pv *corev1.PersistentVolume) error {
	if !guard.Retains(pv) { // Some provisioners erase a volume whose PersistentVolume disappears with Delete.
		return errors.New("its reclaim policy is no longer Retain")
	}
	if foreign := undo.UnknownFinalizers(pv); len(foreign) > 0 {
		return errors.New(naming("it has the unknown finalizer[|s] %s, which you should remove only if [its|their] controller allows that", foreign))
	}
	return nil
}

// successorOf returns the PersistentVolume that takes the place of a Terminating one. It has no owners, which would delete
// it again.
func successorOf(old *corev1.PersistentVolume) *corev1.PersistentVolume {
	pv := &corev1.PersistentVolume{
		TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "PersistentVolume"},
		ObjectMeta: metav1.ObjectMeta{
			Name: old.Name, Labels: maps.Clone(old.Labels), Annotations: maps.Clone(old.Annotations),
			Finalizers: filter(old.Finalizers, func(name string) bool { return name == undo.FinalizerPVInUse || undo.IsAttacherFinalizer(name) }),
		},
		Spec: *old.Spec.DeepCopy(),
	}
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, wellknown.AnnFirstCreated, waits.CreatedAt(old).Format(time.RFC3339))
	return pv
}

// isSameVolume reports whether the two PersistentVolumes are certain to have the same data.
func isSameVolume(a, b *corev1.PersistentVolume) bool {
	isPathOnNode := a.Spec.Local != nil || a.Spec.HostPath != nil
	if isPathOnNode && !equality.Semantic.DeepEqual(a.Spec.NodeAffinity, b.Spec.NodeAffinity) {
		return false
	}
	return equality.Semantic.DeepEqual(a.Spec.PersistentVolumeSource, b.Spec.PersistentVolumeSource)
}

// adoptionPatch returns what a new PersistentVolume for the same volume needs, or nil. The patch
// is for the version that was read, because the binder can give it to any PVC meanwhile. Even
// then it needs Retain, or deleting that PVC would erase the data.
func adoptionPatch(old, newcomer *corev1.PersistentVolume) []byte {
	if guard.Retains(newcomer) && newcomer.Spec.ClaimRef != nil && waits.CreatedAt(newcomer).Equal(waits.CreatedAt(old)) {
		return nil
	}
	var patch corev1.PersistentVolume
	patch.ResourceVersion = newcomer.ResourceVersion
	patch.Annotations = map[string]string{wellknown.AnnFirstCreated: waits.CreatedAt(old).Format(time.RFC3339)}
	patch.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	patch.Spec.ClaimRef = cmp.Or(newcomer.Spec.ClaimRef, old.Spec.ClaimRef)
	body, _ := json.Marshal(patch) // It has only strings.
	return body
}
