package nodedeployment

import (
	"time"

	"github.com/cespare/xxhash/v2"
	"k8s.io/apimachinery/pkg/types"
)

// Order is the rank of this node among those that compete to provision a PVC with immediate binding.
// They try in this order, so that they rarely conflict. The zero value means that the rank is unknown.
type Order struct {
	// Place is the rank. It counts from zero.
	Place int
	// Of is the number of nodes, including this one.
	Of int
}

// OrderOf returns the rank of a node for the claim with that UID, or the zero Order if the node is not
// among nodes, whose names must be unique. It uses rendezvous hashing, so instances that know the same
// nodes agree without communicating, and adding or removing a node moves the others by at most one
// rank. The hash must not change between releases, because two releases compete during an upgrade.
func OrderOf(uid types.UID, node string, nodes []string) Order {
	ownWeight := weight(uid, node)
	order := Order{Of: len(nodes)}
	isListed := false
	for _, other := range nodes {
		if other == node {
			isListed = true
			continue
		}
		// Nodes with a higher weight go first, and the name breaks a tie.
		if w := weight(uid, other); w > ownWeight || (w == ownWeight && other < node) {
			order.Place++
		}
	}
	if !isListed {
		return Order{}
	}
	return order
}

func weight(uid types.UID, node string) uint64 {
	var d xxhash.Digest // This does not allocate.
	d.Reset()
	_, _ = d.WriteString(string(uid)) // These writes never fail.
	_, _ = d.WriteString("/")
	_, _ = d.WriteString(node)
	return d.Sum64()
}

// headStart is how long only the first node tries to take a claim. That is enough time even in a burst
// of claims. If the first node is full or down, the claim is delayed by no more than this.
const headStart = time.Second

// firstWait returns the wait before this node's first try. The first node doesn't wait. After its head
// start, the other nodes follow at even intervals until base, or until limit if that is less. By its
// turn, a node normally finds that an earlier node has taken the claim.
func (o Order) firstWait(base, limit time.Duration) time.Duration {
	if o.Place == 0 {
		return 0
	}
	roundLength := min(base, limit)
	secondWait := min(headStart, roundLength/2)
	return secondWait + time.Duration(float64(roundLength-secondWait)*float64(o.Place-1)/float64(max(1, o.Of-1)))
}
