package deleter

import (
	"sync/atomic"

	"golang.org/x/sync/singleflight"
)

// sharedRead lets deletions that run together share one request. The zero value is ready. Safe for concurrent use.
type sharedRead[T any] struct {
	running singleflight.Group
	// clock orders the callers and the requests.
	clock atomic.Uint64
}

// do returns the result of a request for the key that began after this call did. An earlier one may miss a change.
func (s *sharedRead[T]) do(key string, request func() (T, error)) (T, error) {
	type answer struct {
		began uint64
		value T
	}
	for asked := s.clock.Add(1); ; {
		result, err, _ := s.running.Do(key, func() (any, error) {
			began := s.clock.Add(1)
			value, err := request()
			return answer{began, value}, err
		})
		if a, _ := result.(answer); a.began > asked {
			return a.value, err
		}
	}
}
