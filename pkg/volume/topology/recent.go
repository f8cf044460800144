package topology

import (
	"slices"
	"sync"
)

// maxRecent is how many results a cache of topology terms, or of their encodings, holds at most.
const maxRecent = 16

// recent is a small LRU cache for keys that aren't comparable. The share method of a value returns the
// fraction of the cache's capacity that the value takes up. The zero value is ready to use, and is
// safe for concurrent use.
type recent[K any, V interface{ share() float64 }] struct {
	mu sync.Mutex
	// results begins with the most recently used one.
	results []result[K, V]
}

type result[K, V any] struct {
	key   K
	value V
}

// get returns the cached result for key, or else calls create. Errors are not cached. The content
// of key must never change.
func (r *recent[K, V]) get(key K, same func(a, b K) bool, create func() (V, error)) (V, error) {
	r.mu.Lock()
	defer r.mu.Unlock()

	found := result[K, V]{key: key}
	if at := slices.IndexFunc(r.results, func(known result[K, V]) bool { return same(known.key, key) }); at >= 0 {
		found = r.results[at]
		r.results = slices.Delete(r.results, at, at+1)
	} else {
		var err error
		if found.value, err = create(); err != nil {
			return found.value, err
		}
	}
	r.results = slices.Insert(r.results, 0, found)

	// Evict the least recently used results if there are more than maxRecent, or if their shares
	// exceed the capacity. The latest result is kept however large it is.
	total := 0.0
	for i, known := range r.results {
		if total += known.value.share(); i == maxRecent || i > 0 && total > 1 {
			r.results = slices.Delete(r.results, i, len(r.results))
			break
		}
	}
	return found.value, nil
}
