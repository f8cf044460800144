package claimstate

import (
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

// index maps a key, such as a volume handle, to the UIDs of the claims that have it. During an
// outage of the storage system, thousands of claims have a provisioning state, so code that runs
// for each attempt or event must not scan them all.
type index[K comparable] map[K]sets.Set[types.UID]

func (x index[K]) add(key K, claim types.UID) {
	if x[key] == nil {
		x[key] = sets.Set[types.UID]{}
	}
	x[key].Insert(claim)
}

func (x index[K]) remove(key K, claim types.UID) {
	if delete(x[key], claim); len(x[key]) == 0 {
		delete(x, key)
	}
}
