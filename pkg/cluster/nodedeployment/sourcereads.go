package nodedeployment

import (
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// With --node-deployment, a node's caches lack the PVs of other nodes, so most nodes would have to ask
// the API server where the source of a clone is. The source's own node nearly always takes the clone,
// so all but the first-ranked nodes put off that request. A node's rank is its place in the order in
// which nodes try to take the claim; see Order.

const (
	// readStep is how much longer a node waits between reads than the node ranked before it.
	readStep = 30 * time.Second
	// maxUnrankedStep limits the growth of the pauses of a node whose rank is unknown.
	maxUnrankedStep = 10 * time.Minute
)

// needsRead reports whether only the API server can tell where the source of a clone is.
func (o *Ownership) needsRead(claim *corev1.PersistentVolumeClaim) bool {
	reader := o.Reader
	ref, err := source.Of(claim, reader.Settings.CrossNamespace)
	// Without topology, a source PVC is tied to no place. Without a scope, the caches have all PVs.
	if hasPlace := err == nil && ref.Kind == source.Claim && reader.Topologies != nil; !hasPlace || reader.Scope == nil {
		return false
	}
	_, known := reader.Scope.PVOfClaim(types.NamespacedName{Namespace: ref.Namespace, Name: ref.Name})
	return !known
}

// scheduleRead reports whether this node may read the source now, and returns s with the time of the
// next read. jitter is a number from 0 to 1 that differs from node to node.
func (s search) scheduleRead(now time.Time, order Order, jitter float64) (_ search, mayRead bool) {
	switch isRanked := order.Of > 0; {
	case isRanked && recordsEvents(order):
		// The first nodes never put off a read, because they must tell the user what is wrong.
		return s, true
	case s.wasTaken:
		// A node has had the claim before, so the source exists. Assume that it is on another node. If
		// this node waited for a read, the first nodes could take the claim and give it back forever,
		// because the wait begins anew each time.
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

	pause := time.Duration(order.Place) * readStep
	if order.Of == 0 {
		// The ranks are unknown, so no node is first. Every node leaves the source's node time to take
		// the claim, and reads less often the longer the source is missing.
		step := min(max(now.Sub(s.deferredAt), reportWaitAfter), maxUnrankedStep)
		pause = step + time.Duration(2*jitter*float64(step))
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

// jitterOf returns a number from 0 to 1 that is a hash of the claim and the node.
func jitterOf(claim types.UID, node string) float64 {
	return float64(weight(claim, node)) / math.MaxUint64
}
