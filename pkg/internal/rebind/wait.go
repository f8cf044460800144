package rebind

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// CacheTrust is how long a claim that waits for kube-controller-manager relies on the caches. A watch can be stuck.
const CacheTrust = time.Minute

// Reading is the last decision that was made with the objects of the API server. It spares further reads while
// kube-controller-manager works through its queue.
type Reading struct {
	// At is when they were read or, before the first time, when the claim was first seen.
	At time.Time
	// Cached is what the caches showed just before; zero before the first time.
	Cached   Facts
	Decision Decision
}

// StillWaits returns the wait for kube-controller-manager that the caches show, or false if the API server must be asked.
func (r Reading) StillWaits(cached Facts, now time.Time) (Decision, bool) {
	if now.Sub(r.At) >= CacheTrust {
		return Decision{}, false
	}
	if r.Cached.Claim != nil && slices.Equal(r.versions(r.Cached), r.versions(cached)) {
		return r.Decision, r.Decision.Action == AwaitRelease || r.Decision.Action == AwaitBinding
	}
	// The caches lack the size and the modes of a volume, and this is the only wait that does not depend on those.
	d := Decide(cached)
	return d, d.Action == AwaitRelease
}

// versions returns values that differ if the decision may.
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
