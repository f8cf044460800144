package rebind

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// newestToRead is how many of a recreated claim's earlier volumes are read from the API server,
// counting from the latest release. One is not enough, because the cache may lag, and volumes may
// be released out of order; see mayBeLatest.
const newestToRead = 3

// Outdated returns the names of the claim's earlier PersistentVolumes that are too old to be worth
// reading from the API server. An hourly backup that recreates its claim leaves hundreds of volumes,
// and the claim is warned only about the latest. Use it only if LeavesEarlierVolumesAlone is true.
func Outdated(cached BindingFacts) sets.Set[string] {
	// Volumes that are not released yet, or that are reserved, are always read.
	released := slices.DeleteFunc(cached.namesakes(), func(v PVWithDelay) bool {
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

// LeavesEarlierVolumesAlone reports whether the claim changes no released volume: it gets none, and
// has no opt-out to copy to one. That holds for a clone, a restore or an import that doesn't opt out.
func LeavesEarlierVolumesAlone(claim *corev1.PersistentVolumeClaim) bool {
	return isFilledElsewhere(claim) && !optsOut(claim.Annotations)
}
