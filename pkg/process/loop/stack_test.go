package loop

import (
	"sync"
	"testing"
)

// descend uses about 20 KiB of stack at depth 40, as the creation of a PersistentVolume does.
//
//go:noinline
func descend(depth int) byte {
	var frame [448]byte
	if depth > 0 {
		frame[depth] = descend(depth - 1)
	}
	return frame[depth/2]
}

// BenchmarkGrowStack measures a new goroutine that goes deep, and one that finds nothing to do.
func BenchmarkGrowStack(b *testing.B) {
	for _, bm := range []struct {
		name string
		work func()
	}{
		{"deep/doubling", func() { descend(40) }},
		{"deep/at once", func() { growStack(); descend(40) }},
		{"shallow/doubling", func() { descend(10) }},
		{"shallow/at once", func() { growStack(); descend(10) }},
	} {
		b.Run(bm.name, func(b *testing.B) {
			for b.Loop() {
				var worker sync.WaitGroup
				worker.Go(bm.work)
				worker.Wait()
			}
		})
	}
}
