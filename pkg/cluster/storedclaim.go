package cluster

import (
	"bytes"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// claim is the informer transform that shrinks a PersistentVolumeClaim before it is cached. One of
// this driver stays almost complete until it is provisioned. Any other becomes a shortClaim.
func (t *trimmer) claim(obj any) (any, error) {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok {
		return obj, nil // It is already trimmed, or a cache.DeletedFinalStateUnknown.
	}

	own := t.ownClaim(claim)
	if own && !provisioned(claim) {
		kept := *claim
		kept.Namespace = t.shared(claim.Namespace)
		kept.ManagedFields = selection(claim)
		kept.Status.Conditions = nil
		if !t.lastApplied {
			dropLastApplied(kept.Annotations)
		}
		return &kept, nil
	}

	short := t.shortClaim(claim)
	short.own = own
	return short, nil
}

// ignoresManagedFields reports whether the trimmer drops the managedFields of obj without reading
// them. It needs them only to learn when the node of a pending claim was selected.
func ignoresManagedFields(obj any) bool {
	claim, isClaim := obj.(*corev1.PersistentVolumeClaim)
	return !isClaim || provisioned(claim) || claim.Annotations[wellknown.AnnSelectedNode] == ""
}

// provisioned reports whether a claim is Bound, and has neither the provisioning-in-progress
// annotation nor that finalizer. A pre-release of this program set those, and they must be removed.
func provisioned(claim *corev1.PersistentVolumeClaim) bool {
	_, marked := claim.Annotations[wellknown.AnnProvisioningInProgress]
	return claim.Spec.VolumeName != "" && claim.Status.Phase == corev1.ClaimBound && !marked &&
		!slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress)
}

// ownClaim reports whether this driver may have to work on a claim, because an annotation names the
// driver, or the claim has the obsolete provisioning-in-progress finalizer.
func (t *trimmer) ownClaim(claim *corev1.PersistentVolumeClaim) bool {
	return t.ours(claim.Annotations[wellknown.AnnStorageProvisioner]) ||
		t.ours(claim.Annotations[wellknown.AnnBetaStorageProvisioner]) ||
		t.ours(claim.Annotations[wellknown.AnnMigratedTo]) ||
		slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress)
}

// asClaim converts an entry of the cache to a PersistentVolumeClaim. It returns nil for anything else.
func asClaim(obj any) *corev1.PersistentVolumeClaim {
	switch obj := obj.(type) {
	case *corev1.PersistentVolumeClaim:
		return obj
	case *shortClaim:
		return obj.claim()
	}
	return nil
}

// irrelevant reports whether obj is a claim of another driver that no controller needs. Such a claim
// isn't being deleted, has no data source or finalizer of this program, and asks for no volume by name.
func irrelevant(obj any) bool {
	short, ok := obj.(*shortClaim)
	return ok && short.extra == nil && !short.own && askedVolume(obj) == ""
}

// askedVolume returns the spec.volumeName of a cached claim that isn't Bound, or "" for anything else.
func askedVolume(obj any) string {
	if short, ok := obj.(*shortClaim); ok && (short.volumeName == "" || short.phase == corev1.ClaimBound) {
		return "" // This spares the conversion for nearly all claims.
	}
	if claim := asClaim(obj); claim != nil && guard.AsksByName(claim) {
		return claim.Spec.VolumeName
	}
	return ""
}

var selectedNodeField = []byte(`"f:` + wellknown.AnnSelectedNode + `"`)

// selection reduces the managedFields of a claim to one entry with the time at which its node was
// selected, which no other field records. It returns nil if no node is selected or the time is
// unknown. Given its own result, it returns the same.
func selection(claim *corev1.PersistentVolumeClaim) []metav1.ManagedFieldsEntry {
	if claim.Annotations[wellknown.AnnSelectedNode] == "" {
		return nil
	}

	var first *metav1.Time
	for _, entry := range claim.ManagedFields {
		// An entry without fields is a result of selection.
		if entry.FieldsV1 != nil && !bytes.Contains(entry.FieldsV1.GetRawBytes(), selectedNodeField) {
			continue
		}
		if entry.Time != nil && (first == nil || entry.Time.Before(first)) {
			first = entry.Time
		}
	}
	if first == nil {
		return nil
	}
	return []metav1.ManagedFieldsEntry{{Time: first}}
}

// NodeSelected returns when the node of a claim was selected, according to its managedFields. It
// returns the zero time if no node is selected or the time isn't recorded.
func NodeSelected(claim *corev1.PersistentVolumeClaim) time.Time {
	if kept := selection(claim); len(kept) > 0 {
		return kept[0].Time.Time
	}
	return time.Time{}
}
