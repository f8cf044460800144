package rebind

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// newestToRead is how many of the most recently released volumes are read from the API server. More
// than one is needed because the cache may lag, and releases may be out of order; see mayBeLatest.
const newestToRead = 3

// Outdated returns the names of the claim's earlier PersistentVolumes that need not be read from
// the API server if LeavesEarlierVolumesAlone is true. An hourly backup that recreates its claim
// leaves hundreds of volumes, and the claim is warned about only the latest.
func Outdated(cached Facts) sets.Set[string] {
	released := slices.DeleteFunc(cached.namesakes(), func(v Volume) bool {
		return awaitsRelease(v.PV) || v.IsReserved() || v.PV.Spec.ClaimRef.UID == cached.Claim.UID
	})
	slices.SortFunc(released, compareRelease)

	outdated := sets.New[string]()
	for _, v := range released[:max(0, len(released)-newestToRead)] {
		outdated.Insert(v.PV.Name)
	}
	// A volume that the claim is warned about must be read, however old it is.
	for _, v := range Unexpected(Decide(cached).PassedOver) {
		outdated.Delete(v.PV.Name)
	}
	return outdated
}

// LeavesEarlierVolumesAlone reports whether the claim neither gets a released volume nor has its opt-out
// copied to one. That holds for a clone, a restore or an import that doesn't opt out of rebinding.
func LeavesEarlierVolumesAlone(claim *corev1.PersistentVolumeClaim) bool {
	return isFilledElsewhere(claim) && !optsOut(claim.Annotations)
}
