package nodedeployment

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	// SourcePriority is how long only the node of a claim's data source may take the claim.
	SourcePriority = time.Minute
	// The pauses between attempts to locate a source grow within these bounds. The longest one lets the source's node
	// notice well within SourcePriority.
	minLocatePause = time.Second
	maxLocatePause = SourcePriority / 2
	// reportingNodes is how many nodes say why a claim waits. The first may be down.
	reportingNodes = 2
	// reportWaitAfter is how long a claim waits for the node of its source before an event says so. A node that runs
	// takes the claim much sooner.
	reportWaitAfter = 10 * time.Second
	// priorityMargin allows for the nodes having located the source at slightly different times.
	priorityMargin = 5 * time.Second
)

// search is what this node knows about the data source of a claim without a selected node.
type search struct {
	// began is the first attempt to locate the source. located is zero until one succeeds, and then the start of SourcePriority.
	began, located time.Time
	place          provisioning.SourcePlace
	// failure is the message of the last attempt that failed.
	failure string
	// sourceGaveBack reports that the last node that had the claim is taken to be that of the source.
	sourceGaveBack bool
	// waitReported reports that the wait for the node of the source has lasted for reportWaitAfter.
	waitReported bool
	// wasTaken reports that some node has had the claim before.
	wasTaken bool
	// missed is when this node first put off reading a source that its caches lack, and nextRead is when it
	// may read. Both are zero before.
	missed, nextRead time.Time
}

// turn returns how long this node leaves the claim to others or, if that is over, its rank among them. usual is its
// rank for a claim without a source.
func (s search) turn(now time.Time, usual Order) (time.Duration, Order) {
	switch {
	case s.located.IsZero():
		return min(max(now.Sub(s.began)/4, minLocatePause), maxLocatePause), usual
	case s.place.Where == "":
		return 0, usual
	case !s.place.OutOfReach:
		return 0, Order{Of: 1}
	case !s.sourceGaveBack:
		return max(0, s.located.Add(SourcePriority).Sub(now)), usual
	case usual.Of == 0:
		return 0, usual
	}
	return 0, Order{Place: usual.Place + 1, Of: usual.Of + 1} // it may not have been the source's node that gave it back
}

// isTakenBySource reports whether a node that takes the claim now is that of the source. A node does not know the
// topology of the others, but it knows that none of them may take the claim while the source's node has priority.
func (s search) isTakenBySource(now time.Time) bool {
	if s.sourceGaveBack {
		return false
	}
	// A node that has put off its read assumes that the first ones located the source at that time.
	since := cmp.Or(s.missed, s.located)
	return since.IsZero() || now.Sub(since) < SourcePriority-priorityMargin
}

func hasSource(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Spec.DataSource != nil || claim.Spec.DataSourceRef != nil
}

// Taken records that a node is selected for the claim. If that is the node of the data source and gives the claim back,
// this one does not wait for it. After any other node, that of the source comes first again.
func (o *Ownership) Taken(claim *corev1.PersistentVolumeClaim) {
	if o.ImmediateBinding && hasSource(claim) {
		o.Contention.noteTaken(claim.UID, time.Now())
	}
	o.Contention.Forget(claim.UID)
}

// sourceTurn is search.turn for a claim with a data source. No node takes the claim before the source is located: most
// likely it would be the wrong one.
func (o *Ownership) sourceTurn(ctx context.Context, claim *corev1.PersistentVolumeClaim, usual Order) (time.Duration, Order) {
	s := o.Contention.searchOf(claim.UID, time.Now())
	if s.located.IsZero() {
		locates := true
		if o.needsRead(claim) {
			s, locates = s.takeRead(time.Now(), usual, spreadOf(claim.UID, o.Reader.Node))
		}
		if locates {
			s = o.locate(ctx, claim, s, usual)
		}
		o.Contention.updateSearch(claim.UID, s)
	}
	wait, order := s.turn(time.Now(), usual)
	if wait == 0 || !s.place.OutOfReach || s.waitReported {
		return wait, order
	}
	if untilReport := time.Until(s.located.Add(reportWaitAfter)); untilReport > 0 {
		return untilReport, order
	}
	s.waitReported = true
	o.Contention.updateSearch(claim.UID, s)
	if usual.Place < reportingNodes {
		o.Events.Record(claim, provisioning.EventWaitsForSourceNode(s.place, SourcePriority))
	}
	return wait, order
}

// locate returns s with the result of an attempt to locate the source.
func (o *Ownership) locate(ctx context.Context, claim *corev1.PersistentVolumeClaim, s search, usual Order) search {
	var err error
	if s.place, err = o.Reader.LocateSource(ctx, claim); err == nil {
		s.located = s.priorityStart(time.Now())
		klog.FromContext(ctx).V(4).Info("Located the data source", "where", s.place.Where, "outOfReach", s.place.OutOfReach)
	} else if err.Error() != s.failure && ctx.Err() == nil {
		s.failure = err.Error()
		if usual.Place < reportingNodes {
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
		// The claim was taken before this node looked at it, as the node of the source does.
		c.takenBySource.Set(uid, true, refusalMemory)
	}
}

// searchOf returns the search for the source of a claim, and begins one if there is none.
func (c *Contention) searchOf(uid types.UID, now time.Time) search {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, ok := c.searches[uid]; !ok {
		bySource, wasTaken := c.takenBySource.Get(uid)
		c.searches[uid] = search{began: now, sourceGaveBack: bySource == true, wasTaken: wasTaken}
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
