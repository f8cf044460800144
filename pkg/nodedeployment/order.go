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
	own := weight(uid, node)
	order := Order{Of: len(nodes)}
	known := false
	for _, other := range nodes {
		if other == node {
			known = true
			continue
		}
		if w := weight(uid, other); w > own || (w == own && other < node) {
			order.Place++
		}
	}
	if !known {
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

// headStart is how long the first node has a claim to itself. That is enough to take it, even in a
// burst, and it is all that the claim loses if that node is full or down.
const headStart = time.Second

// firstWait returns the wait before the first try. It is zero for the first node. The others follow
// one after the other between the head start and base, or limit if that is less, and find a
// selected node unless those before them failed.
func (o Order) firstWait(base, limit time.Duration) time.Duration {
	if o.Place == 0 {
		return 0
	}
	round := min(base, limit)
	second := min(headStart, round/2)
	return second + time.Duration(float64(round-second)*float64(o.Place-1)/float64(max(1, o.Of-1)))
}
