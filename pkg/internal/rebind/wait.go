package rebind

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// CacheTrust is how long the informer caches are trusted while a recreated claim waits for
// kube-controller-manager to release or bind its earlier volume. After that, the objects are read
// from the API server again, because a watch can be stuck.
const CacheTrust = time.Minute

// Reading is the last decision about a claim that was based on objects from the API server. It
// avoids further reads while kube-controller-manager works through its queue.
type Reading struct {
	// At is when the objects were read or, before the first read, when the claim was first seen.
	At time.Time
	// Cached is what the caches showed just before the read. It is zero before the first read.
	Cached   Facts
	Decision Decision
}

// StillWaits returns the decision and true if the cached facts show that the claim is still waiting
// for kube-controller-manager. Otherwise the caller must read from the API server.
func (r Reading) StillWaits(cached Facts, now time.Time) (Decision, bool) {
	if now.Sub(r.At) >= CacheTrust {
		return Decision{}, false
	}

	// The last decision stands if nothing that it depends on has changed.
	if r.Cached.Claim != nil && slices.Equal(r.versions(r.Cached), r.versions(cached)) {
		return r.Decision, r.Decision.Action == AwaitRelease || r.Decision.Action == AwaitBinding
	}

	// The caches lack the size and the modes of a volume, and AwaitRelease is the only wait for
	// kube-controller-manager that does not depend on those.
	d := Decide(cached)
	return d, d.Action == AwaitRelease
}

// versions returns a fingerprint of the class, the claim's opt-out and the volumes of claims with
// this name. It ignores the writes that bind the reserved volume, which don't affect the decision.
func (r Reading) versions(f Facts) []string {
	versions := []string{f.Class.ResourceVersion, f.Claim.Annotations[wellknown.AnnRebind]}
	for _, v := range f.namesakes() {
		versions = append(versions, v.PV.Name)
		if !r.isBeingBound(v.PV) {
			versions = append(versions, v.PV.ResourceVersion)
		}
	}
	return versions
}

// isBeingBound reports whether pv is the reserved volume, before or after the writes that bind it.
func (r Reading) isBeingBound(pv *corev1.PersistentVolume) bool {
	reserved := r.Decision.PV
	uid := pv.Spec.ClaimRef.UID
	if r.Decision.Action != AwaitBinding || pv.Name != reserved.Name || pv.DeletionTimestamp != nil {
		return false
	}
	return uid == r.Cached.Claim.UID || uid == reserved.Spec.ClaimRef.UID
}
