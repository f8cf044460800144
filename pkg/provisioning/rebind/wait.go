package rebind

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// CacheTrust is how long the informer caches are trusted while a recreated claim waits for
// kube-controller-manager to release or bind its earlier volume. After that, the objects are read
// from the API server again, because a watch can be stuck.
const CacheTrust = time.Minute

// Reading is the last decision about a claim for which the objects were read from the API server.
// Remembering it avoids further reads while kube-controller-manager works through its queue.
type Reading struct {
	// At is when the objects were read or, before the first read, when the claim was first seen.
	At time.Time
	// Cached is what the caches showed just before the read. It is zero before the first read.
	Cached   BindingFacts
	Decision Decision
}

// StillWaits returns the decision and true if the cached facts show that the claim is still waiting
// for kube-controller-manager. Otherwise the caller must read from the API server.
func (r Reading) StillWaits(cached BindingFacts, now time.Time) (Decision, bool) {
	if now.Sub(r.At) >= CacheTrust {
		return Decision{}, false
	}

	// The last decision stands if nothing that it depends on has changed.
	if r.Cached.Claim != nil && slices.Equal(r.fingerprint(r.Cached), r.fingerprint(cached)) {
		return r.Decision, r.Decision.Action == AwaitRelease || r.Decision.Action == AwaitBinding
	}

	// The objects have changed or were never read, so decide from the caches. They lack the size
	// and the modes of a volume, which AwaitBinding depends on. Only AwaitRelease can be trusted.
	decision := Decide(cached)
	return decision, decision.Action == AwaitRelease
}

// fingerprint returns values that change with the class, the claim's opt-out, or the volumes of
// claims with this name. It ignores the writes that bind the reserved volume, which don't affect
// the decision.
func (r Reading) fingerprint(facts BindingFacts) []string {
	parts := []string{facts.Class.ResourceVersion, facts.Claim.Annotations[wellknown.AnnRebind]}
	for _, v := range facts.namesakes() {
		parts = append(parts, v.PV.Name)
		if !r.isBeingBound(v.PV) {
			parts = append(parts, v.PV.ResourceVersion)
		}
	}
	return parts
}

// isBeingBound reports whether the last decision waits for pv to be bound to the claim.
func (r Reading) isBeingBound(pv *corev1.PersistentVolume) bool {
	reserved := r.Decision.PV
	uid := pv.Spec.ClaimRef.UID
	if r.Decision.Action != AwaitBinding || pv.Name != reserved.Name || pv.DeletionTimestamp != nil {
		return false
	}
	// claimRef must have the claim's UID, or still have the UID that it had at the last decision.
	return uid == r.Cached.Claim.UID || uid == reserved.Spec.ClaimRef.UID
}
