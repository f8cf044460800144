package topology

import (
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

const (
	// minEncoded is how many terms (topologies) a CreateVolume requirement must have for its wire
	// format to be cached. Marshaling a shorter list again costs less than looking it up.
	minEncoded = 16
	// maxEncodedBytes bounds the size of the encodings that an Encoder caches.
	maxEncodedBytes = 16 << 20
)

// Field numbers of csi.TopologyRequirement.
const (
	fieldRequisite protowire.Number = 1
	fieldPreferred protowire.Number = 2
)

// Encoder caches the wire format of requirements that share a list of terms. Each CreateVolume call
// then copies bytes, instead of marshaling every term as both requisite and preferred. The zero value
// is ready for use. It is safe for concurrent use.
//
// With 2,000 nodes, a new volume costs 2.5 ms of CPU time with an Encoder, and 8.8 ms without.
type Encoder struct {
	recent[[]*csi.Topology, *encodedList]
}

// encodedList is a list of terms in the form
//
//	preferred 0 … n-1 │ requisite 0 … n-1 │ preferred 0 … n-1
//
// The fields of a message may have any order. So for each i, the bytes from preferred i on the left
// to preferred i-1 on the right are a complete requirement whose preferred is rotated by i.
type encodedList struct {
	bytes []byte
	// left has the offset of each preferred term in the left part.
	left []int
	// right has the offset of each preferred term in the right part.
	right []int
}

func (l *encodedList) share() float64 { return float64(len(l.bytes)) / maxEncodedBytes }

// Compact returns a requirement that is the same as r on the wire. The terms of r must never change.
//
// If r is long and its preferred terms are a rotation of the requisite ones, as Require builds them,
// the result holds the cached bytes as unknown protobuf fields. Its getters then return nothing. In
// all other cases, Compact returns r itself.
func (e *Encoder) Compact(r *csi.TopologyRequirement) (*csi.TopologyRequirement, error) {
	n := len(r.GetRequisite())
	if n < minEncoded || len(r.GetPreferred()) != n || len(r.ProtoReflect().GetUnknown()) > 0 {
		return r, nil
	}
	first := rotation(r.GetRequisite(), r.GetPreferred())
	if first < 0 {
		return r, nil
	}

	terms := r.GetRequisite()
	list, err := e.get(terms, slices.Equal, func() (*encodedList, error) { return encodeList(terms) })
	if err != nil {
		return nil, err
	}
	compact := &csi.TopologyRequirement{}
	compact.ProtoReflect().SetUnknown(list.bytes[list.left[first]:list.right[first]])
	return compact, nil
}

// rotation returns by how much preferred is rotated from requisite, or -1. It compares pointers.
func rotation(requisite, preferred []*csi.Topology) int {
	first := slices.Index(requisite, preferred[0])
	if first < 0 {
		return -1
	}
	tailLen := len(requisite) - first
	if slices.Equal(requisite[first:], preferred[:tailLen]) && slices.Equal(requisite[:first], preferred[tailLen:]) {
		return first
	}
	return -1
}

func encodeList(terms []*csi.Topology) (*encodedList, error) {
	n := len(terms)
	list := &encodedList{left: make([]int, n), right: make([]int, n)}
	encoded := make([][]byte, n)
	size := 0
	for i, t := range terms {
		var err error
		if encoded[i], err = (proto.MarshalOptions{Deterministic: true}).Marshal(t); err != nil {
			return nil, fmt.Errorf("encode topology {%s}: %w", SegmentOf(t.GetSegments()), err)
		}
		size += protowire.SizeTag(fieldPreferred) + protowire.SizeBytes(len(encoded[i]))
	}

	list.bytes = make([]byte, 0, 3*size)
	appendAll := func(field protowire.Number, starts []int) {
		for i, b := range encoded {
			if starts != nil {
				starts[i] = len(list.bytes)
			}
			list.bytes = protowire.AppendTag(list.bytes, field, protowire.BytesType)
			list.bytes = protowire.AppendBytes(list.bytes, b)
		}
	}
	appendAll(fieldPreferred, list.left)
	appendAll(fieldRequisite, nil)
	appendAll(fieldPreferred, list.right)
	return list, nil
}
