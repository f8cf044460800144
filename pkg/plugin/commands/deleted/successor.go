package deleted

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
)

// This file decides whether a Terminating PV may be replaced, and what its replacement, the
// successor, looks like. recreate.go sends the requests.

// checkRecreatable returns why the volume's Terminating PV must not be recreated, or nil.
func (s *clusterState) checkRecreatable(v *volume, r request) error {
	// Rebinding compares the ages of the PV and the namespace, so it would take the new PV for a
	// volume of the namespace's current tenant. That is harmless if a claim of that tenant has the
	// volume already, or if the namespace is missing, because the next one is newer than the new PV.
	hasClaim := v.deletedClaim != nil || v.boundClaim != nil
	mayGoToOtherTenant := !hasClaim && !s.namespaces[v.claimKey.Namespace].isMissing
	if risk := s.namespaceRisk(v); risk != "" && mayGoToOtherTenant && !r.trustNamespace {
		return untrustedNamespaceError(risk)
	}
	return checkRemovable(v.pv)
}

// checkRemovable returns an error unless it is harmless to remove the finalizers of the Terminating PV.
func checkRemovable(pv *corev1.PersistentVolume) error {
	if !deleteguard.Retains(pv) {
		// Some provisioners erase a volume whose PV disappears with the policy Delete.
		return errors.New("its reclaim policy is no longer Retain")
	}
	if finalizers := undo.UnknownFinalizers(pv); len(finalizers) > 0 {
		return errors.New(formatNames("it has the unknown finalizer[|s] %s, "+
			"which you should remove only if [its|their] controller allows that", finalizers))
	}
	return nil
}

// successorOf returns the PV that takes the place of a Terminating PV. It has no owner references,
// because the garbage collector would delete it again.
func successorOf(old *corev1.PersistentVolume) *corev1.PersistentVolume {
	finalizers := lists.Filter(old.Finalizers, func(name string) bool {
		return name == undo.FinalizerPVInUse || undo.IsAttacherFinalizer(name)
	})
	pv := &corev1.PersistentVolume{
		APIVersion:  "v1",
		Kind:        "PersistentVolume",
		Name:        old.Name,
		Labels:      maps.Clone(old.Labels),
		Annotations: maps.Clone(old.Annotations),
		Finalizers:  finalizers,
		Spec:        *old.Spec.DeepCopy(),
	}

	// The proof is about the old PV. The shield stays, because Retain could be reverted on the new one.
	delete(pv.Annotations, wellknown.AnnIntact)
	// Users take the newest volume for the empty one, so the commands keep showing the original age.
	metav1.SetMetaDataAnnotation(&pv.ObjectMeta, wellknown.AnnFirstCreated, waits.CreatedAt(old).Format(time.RFC3339))
	return pv
}

// isSameVolume reports whether the two PVs are certain to refer to the same data.
func isSameVolume(a, b *corev1.PersistentVolume) bool {
	// The same path on other nodes is another volume.
	isPathOnNode := a.Spec.Local != nil || a.Spec.HostPath != nil
	if isPathOnNode && !equality.Semantic.DeepEqual(a.Spec.NodeAffinity, b.Spec.NodeAffinity) {
		return false
	}
	return equality.Semantic.DeepEqual(a.Spec.PersistentVolumeSource, b.Spec.PersistentVolumeSource)
}

// adoptionPatch returns the patch that turns somebody else's new PV for the same volume into the
// successor of the old PV. It returns nil if nothing needs to change.
//
// The patch applies only to the version that was read, because the binder can give the PV to any
// claim meanwhile. A PV that has gone to another claim keeps its claimRef, but still gets Retain,
// or deleting that claim would erase the data.
func adoptionPatch(old, newPV *corev1.PersistentVolume) []byte {
	hasOriginalAge := waits.CreatedAt(newPV).Equal(waits.CreatedAt(old))
	if deleteguard.Retains(newPV) && newPV.Spec.ClaimRef != nil && hasOriginalAge {
		return nil
	}

	var patch corev1.PersistentVolume
	patch.ResourceVersion = newPV.ResourceVersion
	patch.Annotations = map[string]string{wellknown.AnnFirstCreated: waits.CreatedAt(old).Format(time.RFC3339)}
	patch.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	patch.Spec.ClaimRef = cmp.Or(newPV.Spec.ClaimRef, old.Spec.ClaimRef)
	// This can't fail, because the patch has only strings.
	body, _ := json.Marshal(patch)
	return body
}
