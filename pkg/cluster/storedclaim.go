package cluster

import (
	"bytes"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// claim is the informer transform that shrinks a PersistentVolumeClaim before it is cached. A claim
// of this driver stays almost complete until it is provisioned. Any other claim becomes a shortClaim.
func (t *trimmer) claim(obj any) (any, error) {
	claim, ok := obj.(*corev1.PersistentVolumeClaim)
	if !ok {
		return obj, nil // It is already trimmed, or a cache.DeletedFinalStateUnknown.
	}

	if t.isOwnClaim(claim) && !isProvisioned(claim) {
		kept := *claim
		kept.Namespace = t.shared(claim.Namespace)
		kept.ManagedFields = nodeSelectionEntry(claim)
		kept.Status.Conditions = nil
		if !t.lastApplied {
			dropLastApplied(kept.Annotations)
		}
		return &kept, nil
	}
	return t.shortClaim(claim), nil
}

// ignoresManagedFields reports whether the trimmer drops the managedFields of obj without reading
// them. The trimmer reads them only to learn when the node of a pending claim was selected.
func ignoresManagedFields(obj any) bool {
	claim, isClaim := obj.(*corev1.PersistentVolumeClaim)
	return !isClaim || isProvisioned(claim) || claim.Annotations[wellknown.AnnSelectedNode] == ""
}

// isProvisioned reports whether a claim is Bound, and has neither the provisioning-in-progress
// annotation nor the finalizer of that name. A pre-release of this program set both, and a claim
// that still has one of them must have it removed.
func isProvisioned(claim *corev1.PersistentVolumeClaim) bool {
	_, annotated := claim.Annotations[wellknown.AnnProvisioningInProgress]
	return claim.Spec.VolumeName != "" && claim.Status.Phase == corev1.ClaimBound && !annotated &&
		!slices.Contains(claim.Finalizers, wellknown.FinalizerProvisioningInProgress)
}

// isOwnClaim reports whether this driver may have to work on a claim, because an annotation names the
// driver, or the claim has the obsolete provisioning-in-progress finalizer.
func (t *trimmer) isOwnClaim(claim *corev1.PersistentVolumeClaim) bool {
	return t.isOwnName(claim.Annotations[wellknown.AnnStorageProvisioner]) ||
		t.isOwnName(claim.Annotations[wellknown.AnnBetaStorageProvisioner]) ||
		t.isOwnName(claim.Annotations[wellknown.AnnMigratedTo]) ||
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

// isIrrelevantClaim reports whether obj is a claim of another driver that no controller needs. That
// is the case if the claim isn't being deleted, has neither a data source nor a finalizer of this
// program, and doesn't ask for a volume by name.
func isIrrelevantClaim(obj any) bool {
	short, ok := obj.(*shortClaim)
	return ok && short.extra == nil && !short.own && requestedVolume(obj) == ""
}

// requestedVolume returns the spec.volumeName of a cached claim that isn't Bound, and otherwise "".
func requestedVolume(obj any) string {
	if short, ok := obj.(*shortClaim); ok && (short.phase == corev1.ClaimBound || short.pvName() == "") {
		return "" // Nearly all claims end here, which saves converting them.
	}
	if claim := asClaim(obj); claim != nil && deleteguard.AsksByName(claim) {
		return claim.Spec.VolumeName
	}
	return ""
}

var selectedNodeField = []byte(`"f:` + wellknown.AnnSelectedNode + `"`)

// nodeSelectionEntry reduces the managedFields of a claim to one entry with the time at which the
// claim's node was selected. No other field records that time. The result is nil if no node is
// selected or the time is unknown. Reducing the managedFields a second time doesn't change them.
func nodeSelectionEntry(claim *corev1.PersistentVolumeClaim) []metav1.ManagedFieldsEntry {
	if claim.Annotations[wellknown.AnnSelectedNode] == "" {
		return nil
	}

	var earliest *metav1.Time
	for _, entry := range claim.ManagedFields {
		// Skip the entries that don't own the annotation. An entry without fields counts, because it
		// is an earlier result of this function.
		if entry.FieldsV1 != nil && !bytes.Contains(entry.FieldsV1.GetRawBytes(), selectedNodeField) {
			continue
		}
		if entry.Time != nil && (earliest == nil || entry.Time.Before(earliest)) {
			earliest = entry.Time
		}
	}
	if earliest == nil {
		return nil
	}
	return []metav1.ManagedFieldsEntry{{Time: earliest}}
}

// NodeSelected returns when the node of a claim was selected, according to its managedFields. It
// returns the zero time if no node is selected or the time isn't recorded.
func NodeSelected(claim *corev1.PersistentVolumeClaim) time.Time {
	if kept := nodeSelectionEntry(claim); len(kept) > 0 {
		return kept[0].Time.Time
	}
	return time.Time{}
}
