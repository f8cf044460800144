package cluster

import "sync"

const (
	// maxInterned and maxInternedBytes bound the number and the total size of the keys of an interner.
	maxInterned      = 4096
	maxInternedBytes = 1 << 20
	// maxInternedKey bounds the size of one key.
	maxInternedKey = 4 << 10
)

// interner lets objects share equal values, such as the name of a StorageClass in 20,000 claims. It does not know which
// values are still used, so it removes all of them when it is full. Objects that share a value keep sharing it.
type interner[K comparable, V any] struct {
	size func(key K) int // in bytes

	mu     sync.Mutex
	values map[K]V
	bytes  int // of the keys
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
	if len(i.values) >= maxInterned || i.bytes+size > maxInternedBytes {
		clear(i.values)
		i.bytes = 0
	}
	i.values[key] = value
	i.bytes += size
	return value
}
