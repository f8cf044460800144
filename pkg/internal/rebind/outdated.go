package rebind

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// newestToRead leaves room for a cache that lags, and for releases that are out of order; see mayBeLatest.
const newestToRead = 3

// Outdated returns the names of the cached volumes that needn't be read if LeavesEarlierVolumesAlone is
// true. An hourly backup leaves hundreds, and the claim is warned of only the latest.
func Outdated(cached Facts) sets.Set[string] {
	released := slices.DeleteFunc(cached.namesakes(), func(v Volume) bool {
		return awaitsRelease(v.PV) || v.IsReserved() || v.PV.Spec.ClaimRef.UID == cached.Claim.UID
	})
	slices.SortFunc(released, compareRelease)

	outdated := sets.New[string]()
	for _, v := range released[:max(0, len(released)-newestToRead)] {
		outdated.Insert(v.PV.Name)
	}
	for _, v := range Unexpected(Decide(cached).PassedOver) {
		outdated.Delete(v.PV.Name)
	}
	return outdated
}

// LeavesEarlierVolumesAlone reports whether the claim neither gets a released volume nor has it marked.
func LeavesEarlierVolumesAlone(claim *corev1.PersistentVolumeClaim) bool {
	return isFilledElsewhere(claim) && !optsOut(claim.Annotations)
}
