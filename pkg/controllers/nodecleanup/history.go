package nodecleanup

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
)

// candidate is an object that may have to be cleaned up.
type candidate struct {
	uid  types.UID
	node string // the selected node of a claim; empty for a PersistentVolume
}

const (
	// maxFailed is the number of successive failed reads that the grace period of a candidate survives. One more restarts it.
	maxFailed = 3
	// maxPause is the longest pause between two reads of a node that serves, in rounds.
	maxPause = 10
)

// history is what earlier rounds have found about the node of one candidate.
type history struct {
	state  nodeState
	since  time.Time // when the node entered the state; zero while it serves
	failed int       // number of failed reads since the last successful one
	served int       // number of reads in a row that found the node serving
	next   time.Time // earliest time of the next read
	seen   bool      // the candidate exists in this round
}

// record stores the result of a read. It returns how long the node has been in a state other than serving: 0 at first, if it serves, and
// if the read failed.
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

// histories has the candidates of the last round. A claim that gets another selected node is a new candidate.
type histories map[candidate]*history

// due returns the history of a candidate whose node must be read in this round; nil if the candidate is new or its pause has not ended.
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
