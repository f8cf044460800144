package cluster

import (
	"sync"
	"unique"
)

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

// encodeShared encodes a protobuf message. Equal results are stored once, for as long as one is in use.
func encodeShared(message interface{ Marshal() ([]byte, error) }) (unique.Handle[string], error) {
	data, err := message.Marshal()
	return unique.Make(string(data)), err
}

// newDecodedMessages returns an interner for decodeShared. structBytes is what a decoded message needs
// in addition to its strings.
func newDecodedMessages[M any](structBytes int) *interner[unique.Handle[string], M] {
	return newInterner[unique.Handle[string], M](func(encoded unique.Handle[string]) int {
		return len(encoded.Value()) + structBytes
	})
}

// decodeShared reverses encodeShared. The result is shared through recent, and must not be changed.
func decodeShared[T any, M interface {
	*T
	Unmarshal(data []byte) error
}](recent *interner[unique.Handle[string], M], encoded unique.Handle[string]) M {
	return recent.get(encoded, func() M {
		message := M(new(T))
		if err := message.Unmarshal([]byte(encoded.Value())); err != nil {
			panic(err) // Only encodeShared writes these messages.
		}
		return message
	})
}
