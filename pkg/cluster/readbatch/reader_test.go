package readbatch

import (
	"io"
	"testing"
	"testing/synctest"
	"time"
)

// smallSocket imitates a connection with a fast sender and a receive window that doesn't grow. A
// reader that keeps up gets one packet at a time, and one that pauses finds the window full.
type smallSocket struct {
	batcher          *Batcher
	window, buffered int
	packet           int
	packetGap        time.Duration
	pauses           int
}

func (s *smallSocket) pause() {
	s.pauses++
	time.Sleep(maxPause)
	s.buffered = min(s.window, s.packet*int(maxPause/s.packetGap))
}

func (s *smallSocket) Read(p []byte) (int, error) {
	startBurst(s.batcher)
	if s.buffered == 0 {
		time.Sleep(s.packetGap)
		s.buffered = s.packet
	}
	n := min(len(p), s.buffered)
	s.buffered -= n
	return n, nil
}

func TestLargeTransferIsNotPaused(t *testing.T) {
	t.Parallel()
	for _, window := range []int{60_000, 190_000} {
		synctest.Test(t, func(t *testing.T) {
			s := &smallSocket{batcher: New(), window: window, packet: 1800}
			reader := s.batcher.inBatches(s, largeConnectionBatch, s.pause)
			pausesIn := func(packets int, gap time.Duration) int {
				s.pauses, s.packetGap = 0, gap
				if _, err := io.CopyN(io.Discard, reader, int64(packets*s.packet)); err != nil {
					t.Fatal(err)
				}
				return s.pauses
			}

			if got := pausesIn(10_000, 50*time.Microsecond); got != 1 {
				t.Errorf("window of %d bytes: %d pauses during a list, want only the first", window, got)
			}
			if got := pausesIn(100, maxPause/5); got < 15 {
				t.Errorf("window of %d bytes: %d pauses in the burst after the list, want one for five events", window, got)
			}
		})
	}
}
