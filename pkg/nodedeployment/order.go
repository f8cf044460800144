package nodedeployment

import (
	"time"

	"github.com/cespare/xxhash/v2"
	"k8s.io/apimachinery/pkg/types"
)

// Order is the rank of this node among those that contend for a claim. The zero value means that it is not known.
type Order struct {
	// Place is the rank. It counts from zero.
	Place int
	// Of is the number of nodes, including this one.
	Of int
}

// OrderOf returns the rank of a node among nodes for the claim with that UID; the zero Order if the node is not among them. It uses
// rendezvous hashing: instances that know the same nodes agree without communication, and a node that is added or removed moves the
// others by at most one rank. The names must differ. The hash must not change between releases: during an upgrade instances of two
// releases contend.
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
	var d xxhash.Digest // does not allocate
	d.Reset()
	_, _ = d.WriteString(string(uid)) // never fails
	_, _ = d.WriteString("/")
	_, _ = d.WriteString(node)
	return d.Sum64()
}

// headStart is how long the first node has a claim to itself. That is enough to take it, even in a burst, and it is all
// that the claim loses if that node is full or down.
const headStart = time.Second

// firstWait returns the wait before the first try. It is zero for the first node. The others follow one after the other between the
// head start and base, or limit if that is less, and find a selected node unless those before them failed.
func (o Order) firstWait(base, limit time.Duration) time.Duration {
	if o.Place == 0 {
		return 0
	}
	round := min(base, limit)
	second := min(headStart, round/2)
	return second + time.Duration(float64(round-second)*float64(o.Place-1)/float64(max(1, o.Of-1)))
}
