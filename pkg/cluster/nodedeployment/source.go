package nodedeployment

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file lets the node that has a claim's data source take the claim before the others, because most
// drivers can copy data only within a node or a zone.

const (
	// SourcePriority is how long only the node of a claim's data source may take the claim.
	SourcePriority = time.Minute
	// The pauses between attempts to locate a source grow within these bounds. Even after the longest
	// pause, the source's node finds the source well within SourcePriority.
	minLocatePause = time.Second
	maxLocatePause = SourcePriority / 2
	// reportingNodes is how many nodes record events about why a claim waits. One node is not enough,
	// because it may be down.
	reportingNodes = 2
	// reportWaitAfter is how long a claim waits for the node of its source before an event says so.
	// A node that runs takes the claim much sooner.
	reportWaitAfter = 10 * time.Second
	// priorityMargin allows for the nodes locating the source at slightly different times.
	priorityMargin = 5 * time.Second
)

// search is what this node knows about the data source of a claim without a selected node. The search
// lasts until a node is selected. If that node fails and gives the claim back, a new search begins.
//
// Contention.mu guards the stored searches. The claim's worker takes a copy with searchOf, and stores
// it with updateSearch. In between, the worker doesn't hold the lock, because it may send a request.
// The event handlers only read or delete a search, so no change is overwritten.
type search struct {
	// The history of the claim, which is fixed when the search begins.

	// beganAt is the time of the first attempt to locate the source.
	beganAt time.Time
	// wasTaken reports that some node has had the claim before.
	wasTaken bool
	// sourceGaveBack reports that the last node that had the claim is believed to be the source's
	// node. It implies wasTaken.
	sourceGaveBack bool

	// The attempts to locate the source. These fields change only until the source is located.

	// lastFailure is the message of the last attempt that failed, or empty if none has. It keeps the
	// same failure from getting another event.
	lastFailure string
	// deferredAt is when this node first put off reading a source that its caches lack, and is zero if
	// it never has; see scheduleRead.
	deferredAt time.Time
	// nextReadAt is when this node may read such a source. It is set whenever deferredAt is.
	nextReadAt time.Time

	// The result, which is zero until the source is located, and is set once.

	// place is where the source is, as seen from this node.
	place provisioning.SourcePlace
	// priorityFrom is when SourcePriority began. That is when this node located the source, or earlier
	// if it had put off the read; see priorityStart.
	priorityFrom time.Time

	// waitReported reports that the claim has waited for the source's node for reportWaitAfter, and
	// that this node has recorded the event about the wait or has left that to other nodes.
	waitReported bool
}

// searchPhase is how far a search has come. It begins as locating, and changes once, to any other phase.
type searchPhase int

const (
	// locating means that it is not known yet where the source is.
	locating searchPhase = iota
	// sourceAnywhere means that the source is not bound to a place, so that no node has priority.
	sourceAnywhere
	// sourceHere means that this node can reach the source, and has priority.
	sourceHere
	// sourceElsewhere means that another node has the source, and has priority for SourcePriority.
	sourceElsewhere
	// sourceDeclined means that another node has the source, but seems to have given the claim back.
	sourceDeclined
)

func (s search) phase() searchPhase {
	switch {
	case s.priorityFrom.IsZero():
		return locating
	case s.place.Where == "":
		return sourceAnywhere
	case s.isSourceHere():
		return sourceHere
	case s.sourceGaveBack:
		return sourceDeclined
	}
	return sourceElsewhere
}

// isSourceHere reports whether the source is bound to a place that this node can reach.
func (s search) isSourceHere() bool { return s.place.Where != "" && !s.place.OutOfReach }

// hasDeferredRead reports whether this node has ever put off reading the source.
func (s search) hasDeferredRead() bool { return !s.deferredAt.IsZero() }

// turn returns how much longer this node must leave the claim to others, and its rank in the order in
// which nodes then try to take the claim. usual is this node's rank for a claim without a source.
func (s search) turn(now time.Time, usual Order) (time.Duration, Order) {
	switch s.phase() {
	case locating:
		// The longer the source has been missing, the less often this node looks for it.
		return min(max(now.Sub(s.beganAt)/4, minLocatePause), maxLocatePause), usual
	case sourceHere:
		// The others wait, so this node goes first.
		return 0, Order{Of: 1} // Its Place is 0.
	case sourceElsewhere:
		return max(0, s.priorityFrom.Add(SourcePriority).Sub(now)), usual
	case sourceDeclined:
		// The nodes without the source move back by one rank. The first rank stays free for the
		// source's node, in case it was a different node that gave the claim back.
		if isRanked := usual.Of != 0; isRanked {
			return 0, Order{Place: usual.Place + 1, Of: usual.Of + 1}
		}
	case sourceAnywhere:
		// The claim is like one without a source.
	}
	return 0, usual
}

// isTakenBySource reports whether a node that takes the claim now is the source's node. This node
// doesn't know the topology of other nodes, so it goes by the time: no other node may take the claim
// while the source's node has priority.
func (s search) isTakenBySource(now time.Time) bool {
	if s.sourceGaveBack {
		return false
	}

	since := s.priorityFrom
	if s.hasDeferredRead() { // Assume that the first-ranked nodes located the source at that time.
		since = s.deferredAt
	}
	priorityHasBegun := !since.IsZero()
	return !priorityHasBegun || now.Sub(since) < SourcePriority-priorityMargin
}

// recordsEvents reports whether a node of this rank records the events about why a claim waits for its
// source. If the ranks are unknown, all nodes record them.
func recordsEvents(usual Order) bool { return usual.Place < reportingNodes }

func hasSource(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil
}

// NoteTaken records that a node is selected for the claim. This matters if that node gives the
// claim back later. If it was the source's node, the other nodes don't wait for it again. If it was
// any other node, the source's node has priority again.
func (o *Ownership) NoteTaken(claim *corev1.PersistentVolumeClaim) {
	if o.ImmediateBinding && hasSource(claim) {
		o.Contention.noteTaken(claim.UID, time.Now())
	}
	o.Contention.Forget(claim.UID)
}

// sourceTurn tries to locate the claim's data source, and returns the result of search.turn. No node
// takes the claim before the source is located, because that node would most likely be the wrong one.
func (o *Ownership) sourceTurn(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, usual Order,
) (time.Duration, Order) {
	current := o.Contention.searchOf(claim.UID, time.Now())
	if current.phase() == locating {
		mayLocate := true
		if o.needsRead(claim) {
			current, mayLocate = current.scheduleRead(time.Now(), usual, jitterOf(claim.UID, o.Reader.Node))
		}
		if mayLocate {
			current = o.locate(ctx, claim, current, usual)
		}
		o.Contention.updateSearch(claim.UID, current)
	}

	wait, order := current.turn(time.Now(), usual)
	waitsForSourceNode := current.phase() == sourceElsewhere && wait > 0
	if !waitsForSourceNode || current.waitReported {
		return wait, order
	}

	// The wait is interrupted once, to tell the user about it.
	if untilReport := time.Until(current.priorityFrom.Add(reportWaitAfter)); untilReport > 0 {
		return untilReport, order
	}
	current.waitReported = true
	o.Contention.updateSearch(claim.UID, current)
	if recordsEvents(usual) {
		o.Events.Record(claim, provisioning.EventWaitsForSourceNode(current.place, SourcePriority))
	}
	return wait, order
}

// locate returns s with the result of an attempt to locate the source.
func (o *Ownership) locate(ctx context.Context, claim *corev1.PersistentVolumeClaim, s search, usual Order) search {
	place, err := o.Reader.LocateSource(ctx, claim)
	s.place = place
	if err == nil {
		s.priorityFrom = s.priorityStart(time.Now())
		klog.FromContext(ctx).V(4).Info("Located the data source", "where", place.Where, "outOfReach", place.OutOfReach)
		return s
	}

	isNewFailure := err.Error() != s.lastFailure
	isStopping := ctx.Err() != nil
	if isNewFailure && !isStopping {
		s.lastFailure = err.Error()
		if recordsEvents(usual) {
			o.Events.Record(claim, provisioning.EventFailed(err))
		}
	}
	return s
}

// noteTaken remembers whether the node that has just got the claim is that of the source.
func (c *Contention) noteTaken(uid types.UID, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if s, searching := c.searches[uid]; searching {
		c.takenBySource.Set(uid, s.isTakenBySource(now), refusalMemory)
	} else if _, known := c.takenBySource.Get(uid); !known {
		// The claim was taken before this node began a search, so assume that the source's node took
		// it.
		c.takenBySource.Set(uid, true, refusalMemory)
	}
}

// searchOf returns the search for the source of a claim, and begins one if there is none.
func (c *Contention) searchOf(uid types.UID, now time.Time) search {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.searches[uid]; !ok {
		// The claim has no node, so a node that has had it has given it back.
		remembered, wasTaken := c.takenBySource.Get(uid)
		wasTakenBySource, _ := remembered.(bool)
		c.searches[uid] = search{beganAt: now, wasTaken: wasTaken, sourceGaveBack: wasTakenBySource}
	}
	return c.searches[uid]
}

// updateSearch stores s, unless the claim was forgotten meanwhile.
func (c *Contention) updateSearch(uid types.UID, s search) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.searches[uid]; ok {
		c.searches[uid] = s
	}
}
