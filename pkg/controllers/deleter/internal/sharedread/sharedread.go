// Package sharedread lets deletions that run together share one request to the API server.
package sharedread

import (
	"sync/atomic"

	"golang.org/x/sync/singleflight"
)

// Group shares the reads of one kind of object. Its zero value is ready, and safe for concurrent use.
type Group[T any] struct {
	running singleflight.Group
	// clock is a counter that puts the calls of Do and the starts of requests in order.
	clock atomic.Uint64
}

// Do returns the result of a request for the key that began after Do was called. If an earlier
// request is still running, Do waits for it but discards its result, which may miss a change.
func (s *Group[T]) Do(key string, request func() (T, error)) (T, error) {
	type answer struct {
		began uint64
		value T
	}
	for calledAt := s.clock.Add(1); ; {
		result, err, _ := s.running.Do(key, func() (any, error) {
			began := s.clock.Add(1)
			value, err := request()
			return answer{began, value}, err
		})
		if got, _ := result.(answer); got.began > calledAt {
			return got.value, err
		}
	}
}
