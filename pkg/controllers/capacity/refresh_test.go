package capacity

import (
	"slices"
	"testing"
	"time"
)

func TestRefreshSkipsQueuedPairs(t *testing.T) {
	t.Parallel()
	s, keys := filled(3, 1)
	expectRefreshed := func(when string, want []Key) {
		t.Helper()
		s.refreshClass(keys[0].Class)
		if got := s.takeDue(); !slices.Equal(got, want) {
			t.Errorf("%s, a refresh queues %v, want %v", when, got, want)
		}
	}

	expectRefreshed("at rest", keys)
	expectRefreshed("while all pairs are queued", nil)

	// A running call might return the capacity from before the change.
	s.begin(keys[0], time.Now())
	expectRefreshed("during the call for one pair", keys[:1])
}
