package topology

import (
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Segment is a CSI topology segment, which is a set of topology keys with their values, such as a
// region and a zone. All nodes in the segment have these pairs as labels. Segments can be compared
// with ==. The zero value has no pairs, so every node is in it.
type Segment struct {
	// encoded holds the pairs, sorted by key and then by value. Each key and value ends with a NUL, which
	// sorts before all other bytes, so encodings with the same number of pairs sort like the pairs.
	encoded string
}

// pair is one key with its value.
type pair struct {
	key   string
	value string
}

func (p pair) compare(o pair) int {
	return cmp.Or(strings.Compare(p.key, o.key), strings.Compare(p.value, o.value))
}

// SegmentOf returns the segment with these pairs.
func SegmentOf(pairs map[string]string) Segment {
	list := make([]pair, 0, len(pairs))
	for key, value := range pairs {
		list = append(list, pair{key, value})
	}
	return segmentOfPairs(list)
}

// SegmentOfTerm returns the segment that a node selector term selects. It returns false if the term
// has match fields, or an expression other than In with exactly one value.
func SegmentOfTerm(term corev1.NodeSelectorTerm) (Segment, bool) {
	if len(term.MatchFields) > 0 {
		return Segment{}, false
	}
	list := make([]pair, 0, len(term.MatchExpressions))
	for _, e := range term.MatchExpressions {
		if e.Operator != corev1.NodeSelectorOpIn || len(e.Values) != 1 {
			return Segment{}, false
		}
		list = append(list, pair{e.Key, e.Values[0]})
	}
	return segmentOfPairs(list), true
}

// SegmentOfSelector returns the segment with the match labels of a label selector. It returns false
// for a nil selector and for one with match expressions.
func SegmentOfSelector(selector *metav1.LabelSelector) (Segment, bool) {
	if selector == nil || len(selector.MatchExpressions) > 0 {
		return Segment{}, false
	}
	return SegmentOf(selector.MatchLabels), true
}

// segmentOfPairs returns the segment with these pairs. It sorts and overwrites list.
func segmentOfPairs(list []pair) Segment {
	if len(list) == 0 {
		return Segment{}
	}
	slices.SortFunc(list, pair.compare)
	list = slices.Compact(list)

	size := 0
	for _, p := range list {
		size += len(p.key) + len(p.value) + 2
	}
	var b strings.Builder
	b.Grow(size)
	for _, p := range list {
		b.WriteString(escape(p.key))
		b.WriteByte(0)
		b.WriteString(escape(p.value))
		b.WriteByte(0)
	}
	return Segment{encoded: b.String()}
}

// The encoding reserves the bytes 0 and 1. Labels cannot contain them, but a driver's response may.
// The escapes preserve the sort order.
var (
	escaper   = strings.NewReplacer("\x00", "\x01\x01", "\x01", "\x01\x02")
	unescaper = strings.NewReplacer("\x01\x01", "\x00", "\x01\x02", "\x01")
)

func escape(s string) string {
	if strings.IndexByte(s, 0) < 0 && strings.IndexByte(s, 1) < 0 {
		return s
	}
	return escaper.Replace(s)
}

func unescape(s string) string {
	if strings.IndexByte(s, 1) < 0 {
		return s
	}
	return unescaper.Replace(s)
}

// All yields the pairs, sorted by key, then value.
func (s Segment) All() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		for rest := s.encoded; rest != ""; {
			var key, value string
			key, value, rest = cut(rest)
			if !yield(key, value) {
				return
			}
		}
	}
}

// cut splits a non-empty encoding after the first pair.
func cut(encoded string) (key, value, rest string) {
	key, rest, _ = strings.Cut(encoded, "\x00")
	value, rest, _ = strings.Cut(rest, "\x00")
	return unescape(key), unescape(value), rest
}

// Len returns the number of pairs.
func (s Segment) Len() int { return strings.Count(s.encoded, "\x00") / 2 }

// IsEmpty reports whether there are no pairs.
func (s Segment) IsEmpty() bool { return s.encoded == "" }

// Map returns the pairs as a new map, never nil. If a key has several values it has the last one.
func (s Segment) Map() map[string]string {
	pairs := make(map[string]string, s.Len())
	maps.Insert(pairs, s.All())
	return pairs
}

// CSI returns the segment as a new CSI topology, never nil.
func (s Segment) CSI() *csi.Topology { return &csi.Topology{Segments: s.Map()} }

// Selector returns a new label selector for the nodes of the segment, never nil.
func (s Segment) Selector() *metav1.LabelSelector {
	if s.IsEmpty() {
		return &metav1.LabelSelector{}
	}
	return &metav1.LabelSelector{MatchLabels: s.Map()}
}

// Get returns the first value of a key and whether there is one.
func (s Segment) Get(key string) (string, bool) {
	for k, v := range s.All() {
		if k == key {
			return v, true
		}
	}
	return "", false
}

// Project returns the segment reduced to these keys, which must be sorted. It returns false if the
// segment lacks one of the keys.
func (s Segment) Project(keys []string) (Segment, bool) {
	if s.hasKeys(keys) {
		return s, true
	}

	list := make([]pair, 0, len(keys))
	rest := s.encoded
	for _, want := range keys {
		found := false
		for rest != "" && !found {
			var key, value string
			key, value, rest = cut(rest)
			if found = key == want; found {
				list = append(list, pair{key, value})
			}
		}
		if !found {
			return Segment{}, false
		}
	}
	return segmentOfPairs(list), true
}

// hasKeys reports whether the keys of s are exactly keys, in this order.
func (s Segment) hasKeys(keys []string) bool {
	rest := s.encoded
	for _, want := range keys {
		if rest == "" {
			return false
		}
		var key string
		if key, _, rest = cut(rest); key != want {
			return false
		}
	}
	return rest == ""
}

// In reports whether s is a subset of other. For example, {region=a} is in {region=a,zone=b}.
func (s Segment) In(other Segment) bool {
	// Both encodings are sorted, so one pass over each is enough.
	otherRest := other.encoded
	for rest := s.encoded; rest != ""; {
		want := encodedPair(rest)
		rest = rest[len(want):]
		found := false
		for otherRest != "" && !found {
			next := encodedPair(otherRest)
			otherRest = otherRest[len(next):]
			found = want == next
		}
		if !found {
			return false
		}
	}
	return true
}

// encodedPair returns the encoding of the first pair of a non-empty encoding.
func encodedPair(encoded string) string {
	valueStart := strings.IndexByte(encoded, 0) + 1
	return encoded[:valueStart+strings.IndexByte(encoded[valueStart:], 0)+1]
}

// Compare orders segments: fewer pairs first, then pair by pair, key before value, byte-wise.
func Compare(a, b Segment) int {
	return cmp.Or(cmp.Compare(a.Len(), b.Len()), strings.Compare(a.encoded, b.encoded))
}

// canonical returns the segments sorted by Compare and without duplicates, in a new slice.
func canonical(segments []Segment) []Segment {
	sorted := slices.Clone(segments)
	slices.SortFunc(sorted, Compare)
	return slices.Compact(sorted)
}

// String returns the pairs for logs and messages, like rack=b,zone=a.
func (s Segment) String() string {
	var b strings.Builder
	for key, value := range s.All() {
		if b.Len() > 0 {
			b.WriteByte(',')
		}
		b.WriteString(key + "=" + value)
	}
	return b.String()
}

// MarshalText returns String, for logs in JSON.
func (s Segment) MarshalText() ([]byte, error) { return []byte(s.String()), nil }
