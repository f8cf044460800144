package nodedeployment

import (
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

// With --node-deployment, the caches of a node lack the PVs of other nodes. This file keeps the
// nodes from all asking the API server where the source of each clone is, since the source's own
// node nearly always takes the clone.

const (
	// readStep is how much longer a node waits between reads than the node ranked before it.
	readStep = 30 * time.Second
	// maxUnrankedStep limits the growth of the pauses of a node whose rank is unknown.
	maxUnrankedStep = 10 * time.Minute
)

// needsRead reports whether only the API server can tell where the source of a clone is.
func (o *Ownership) needsRead(claim *corev1.PersistentVolumeClaim) bool {
	r := o.Reader
	scope := nodecache.Of(r.Cache)
	ref, err := source.Of(claim, r.Settings.CrossNamespace)
	if hasPlace := err == nil && ref.Kind == source.Claim && r.Topologies != nil; !hasPlace || scope == nil {
		return false
	}
	_, known := scope.PVOfClaim(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})
	return !known
}

// takeRead reports whether this node may read the source now, and returns s with the time of its
// next read. spread is a number from 0 to 1 that differs from node to node.
func (s search) takeRead(now time.Time, usual Order, spread float64) (_ search, mayRead bool) {
	switch isRanked := usual.Of > 0; {
	case isRanked && recordsEvents(usual):
		// The first nodes never put off a read, because they must tell the user what is wrong.
		return s, true
	case s.wasTaken:
		// The source exists, since a node has taken the claim. Waiting for a read would let the first
		// nodes take the claim and give it back for ever, because each time the search begins anew.
		s.priorityFrom = now
		s.place = provisioning.SourcePlace{Where: "on another node", OutOfReach: true}
		return s, false
	case !s.hasDeferredRead():
		// The first read is put off, because the source's node will probably take the claim meanwhile.
		s.deferredAt = now
	case now.Before(s.nextReadAt):
		// The current pause goes on.
		return s, false
	default:
		// The pause is over, and the next one begins with this read.
		mayRead = true
	}

	pause := time.Duration(usual.Place) * readStep
	if usual.Of == 0 {
		// Without ranks no node is first. All leave the source's node time to take the claim, and slow
		// down while the source is missing.
		step := min(max(now.Sub(s.deferredAt), reportWaitAfter), maxUnrankedStep)
		pause = step + time.Duration(2*spread*float64(step))
	}
	s.nextReadAt = now.Add(pause)
	return s, mayRead
}

// priorityStart returns the start of the period in which only the source's node may take the claim,
// given that this node has located the source just now.
func (s search) priorityStart(now time.Time) time.Time {
	// After a failed attempt or a long pause, the source may be so new that its node hasn't noticed it yet.
	sourceMayBeNew := s.lastFailure != "" || now.Sub(s.deferredAt) >= SourcePriority
	if s.hasDeferredRead() && !sourceMayBeNew {
		return s.deferredAt
	}
	return now
}

// spreadOf returns a number from 0 to 1 that is a hash of the claim and the node.
func spreadOf(claim types.UID, node string) float64 {
	return float64(weight(claim, node)) / math.MaxUint64
}
