package sharedread

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallersShareOnlyAReadThatBeginsAfterThem(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var shared Group[int32]
		var requests atomic.Int32
		var callers sync.WaitGroup
		call := func(want int32) {
			callers.Go(func() {
				got, _ := shared.Do("key", func() (int32, error) {
					time.Sleep(time.Second)
					return requests.Add(1), nil
				})
				if got != want {
					t.Errorf("got the answer to request %d, want %d", got, want)
				}
			})
			synctest.Wait()
		}
		call(1)
		for range 10 {
			call(2)
		}
		callers.Wait()
	})
}
