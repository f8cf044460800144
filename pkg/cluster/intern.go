package cluster

import "sync"

const (
	// maxInterned limits the number of keys in an interner.
	maxInterned = 4096
	// maxInternedBytes limits their total size.
	maxInternedBytes = 1 << 20
	// maxInternedKey limits the size of one key. The value of a larger key isn't shared.
	maxInternedKey = 4 << 10
)

// interner saves memory by letting cached objects share equal values, such as the name of a
// StorageClass in 20,000 claims. It doesn't know which values are still used, so it forgets all of
// them when it is full. Objects that already share a value keep sharing it.
type interner[K comparable, V any] struct {
	// size returns the size of a key in bytes.
	size func(key K) int

	mu       sync.Mutex
	values   map[K]V
	keyBytes int
}

func newInterner[K comparable, V any](size func(K) int) *interner[K, V] {
	return &interner[K, V]{size: size, values: map[K]V{}}
}

// get returns the shared value of key. It calls create if there is none.
func (i *interner[K, V]) get(key K, create func() V) V {
	i.mu.Lock()
	defer i.mu.Unlock()
	if value, ok := i.values[key]; ok {
		return value
	}

	value := create()
	size := i.size(key)
	if size > maxInternedKey {
		return value
	}
	if len(i.values) >= maxInterned || i.keyBytes+size > maxInternedBytes {
		clear(i.values)
		i.keyBytes = 0
	}
	i.values[key] = value
	i.keyBytes += size
	return value
}
