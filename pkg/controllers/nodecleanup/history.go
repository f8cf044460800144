package nodecleanup

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
)

// candidate is a PVC or PV that has to be cleaned up if its node stays lost for a grace period.
type candidate struct {
	uid types.UID
	// node is the selected node of a claim. It is empty for a PersistentVolume.
	node string
}

const (
	// maxFailed is how many reads of a node may fail in a row before the grace period starts over.
	maxFailed = 3
	// maxPause is the longest pause, in rounds, between two reads of a node that is healthy.
	maxPause = 10
)

// history is what the earlier rounds of checks have found out about the node of one candidate.
type history struct {
	// state is serving if the node exists and runs the driver, or if that is not known.
	state nodeState
	// since is when the node was first found in that state. It is zero while the state is serving.
	since time.Time
	// failed counts the failed reads since the last successful one.
	failed int
	// served counts the consecutive reads that found the node serving.
	served int
	// next is the earliest time of the next read.
	next time.Time
	// seen reports that the current round has come across the candidate.
	seen bool
}

// record stores the result of a read, and returns for how long the node has been gone or without the
// driver. It returns zero if the node is serving, its state has just changed, or the read failed.
func (h *history) record(state nodeState, err error, now time.Time, interval time.Duration) time.Duration {
	switch {
	case err != nil:
		// After many failures the node may have served in the meantime.
		if h.failed++; h.failed > maxFailed {
			h.state = serving
			h.since = time.Time{}
		}
		return 0
	case state == serving:
		// The pause doubles each time, so that objects of healthy nodes cause few requests.
		h.served++
		h.state = serving
		h.since = time.Time{}
		h.failed = 0
		h.next = now.Add(backoff.Delay(interval, maxPause*interval, h.served))
		return 0
	case state != h.state:
		h.since = now
	}

	h.state = state
	h.failed = 0
	h.served = 0
	h.next = time.Time{}
	return now.Sub(h.since)
}

// histories has the last round's candidates. A claim with another selected node is a new candidate.
type histories map[candidate]*history

// due returns the history of a candidate whose node must be read in this round. It returns nil if
// the candidate is new or its pause has not ended.
func (all histories) due(c candidate, now time.Time) *history {
	h, known := all[c]
	if !known {
		all[c] = &history{seen: true}
		return nil
	}
	h.seen = true
	if now.Before(h.next) {
		return nil
	}
	return h
}

// end removes the candidates that the round has not seen.
func (all histories) end() {
	for c, h := range all {
		if !h.seen {
			delete(all, c)
		}
		h.seen = false
	}
}
