package capacity

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// A pair whose processing panics is retried with back-off. The others are published.
func TestPanicOfAPair(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		var healed atomic.Bool
		s.driver.set(func(_ context.Context, req *csi.GetCapacityRequest) (*csi.GetCapacityResponse, error) {
			if req.GetAccessibleTopology().GetSegments()["zone"] == "a" && !healed.Load() {
				panic("zone a")
			}
			return &csi.GetCapacityResponse{AvailableCapacity: 1}, nil
		})
		s.run()
		if got := s.server.written(); got != "create 1" {
			t.Errorf("written %q, want the other pair", got)
		}
		healed.Store(true)
		time.Sleep(time.Second)
		s.settle()
		if got := s.server.written(); got != "create 1" {
			t.Errorf("after the back-off: written %q, want the pair", got)
		}
		s.driver.set(always(7))
		time.Sleep(2 * time.Minute)
		s.settle()
		if got := s.server.written(); got != "update 2" {
			t.Errorf("after two polls: written %q, want both pairs to be refreshed", got)
		}
	})
}

// A deletion that panics is retried, and the other objects are deleted.
func TestPanicOfADeletion(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, s *stage) {
		s.segments.set = map[topology.Segment]bool{zone("a"): true}
		s.server = newServer(published("fast", zone("a"), 1<<30), published("fast", zone("a"), 1<<30), published("fast", zone("a"), 1<<30))
		panicked := false
		s.server.fail = func(verb, _ string) error {
			if verb == "delete" && !panicked {
				panicked = true
				panic("the first deletion")
			}
			return nil
		}
		s.run()
		time.Sleep(2 * time.Second)
		s.settle()
		if got := len(s.server.get()); got != 1 {
			t.Errorf("%d objects are left, want 1", got)
		}
	})
}
