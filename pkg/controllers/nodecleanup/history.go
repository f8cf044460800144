package nodecleanup

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
)

// candidate is a PVC or PV that has to be cleaned up if its node stays lost for a grace period.
type candidate struct {
	uid types.UID
	// node is the selected node of a claim. It is empty for a PersistentVolume.
	node string
}

const (
	// maxFailedReads is how many reads of a node may fail in a row before the grace period starts over.
	maxFailedReads = 3
	// maxPause is the longest pause, in rounds, between two reads of a node that is healthy.
	maxPause = 10
)

// history is what the earlier rounds of checks have found out about the node of one candidate.
type history struct {
	// state is serving if the node exists and runs the driver, or if that is not known.
	state nodeState
	// since is when the node was first found in that state. It is zero while the state is serving.
	since time.Time
	// failedReads counts the failed reads since the last successful one.
	failedReads int
	// servingReads counts the consecutive reads that found the node serving.
	servingReads int
	// nextReadAt is the earliest time of the next read.
	nextReadAt time.Time
	// seenInRound reports that the current round has come across the candidate.
	seenInRound bool
}

// record stores the result of a read, and returns for how long the node has been gone or without the
// driver. It returns zero if the node is serving, its state has just changed, or the read failed.
func (h *history) record(state nodeState, err error, now time.Time, interval time.Duration) time.Duration {
	switch {
	case err != nil:
		// After many failed reads the grace period starts over, because the node may have been back
		// in the meantime.
		if h.failedReads++; h.failedReads > maxFailedReads {
			h.state = serving
			h.since = time.Time{}
		}
		return 0
	case state == serving:
		// The pause doubles each time, so that objects of healthy nodes cause few requests.
		h.servingReads++
		h.state = serving
		h.since = time.Time{}
		h.failedReads = 0
		h.nextReadAt = now.Add(backoff.Delay(interval, maxPause*interval, h.servingReads))
		return 0
	case state != h.state:
		h.since = now
	}

	h.state = state
	h.failedReads = 0
	h.servingReads = 0
	h.nextReadAt = time.Time{}
	return now.Sub(h.since)
}

// histories has the history of each candidate. A claim whose selected node changes is a new candidate.
type histories map[candidate]*history

// visit notes that the current round has seen a candidate. It returns the candidate's history if the
// node must be read in this round, and nil if the candidate is new or its next read is later.
func (all histories) visit(c candidate, now time.Time) *history {
	h, known := all[c]
	if !known {
		all[c] = &history{seenInRound: true}
		return nil
	}
	h.seenInRound = true
	if now.Before(h.nextReadAt) {
		return nil
	}
	return h
}

// endRound removes the candidates that the round has not seen.
func (all histories) endRound() {
	for c, h := range all {
		if !h.seenInRound {
			delete(all, c)
		}
		h.seenInRound = false
	}
}
