package topology

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// maxTerms limits how many terms (topology segments in a CreateVolume request) a StorageClass's
// allowedTopologies may expand to, including duplicates. Drivers reach their own limits sooner.
const maxTerms = 20_000

// expand returns the segments of a class's allowedTopologies, sorted and without duplicates. Each
// entry yields all combinations of one value from each expression, and none if it has no
// expressions. It returns an error if there would be more than maxTerms.
func expand(allowed []corev1.TopologySelectorTerm) ([]Segment, error) {
	size, err := expandedSize(allowed)
	if err != nil {
		return nil, err
	}
	segments := make([]Segment, 0, size)
	for _, entry := range allowed {
		if expressions := effectiveExpressions(entry); len(expressions) > 0 {
			segments = appendProduct(segments, expressions)
		}
	}
	return canonical(segments), nil
}

// expandedSize returns the number of segments that allowed expands to, including duplicates. It
// returns an error if that number exceeds maxTerms.
func expandedSize(allowed []corev1.TopologySelectorTerm) (int, error) {
	total := 0
	for _, entry := range allowed {
		expressions := effectiveExpressions(entry)
		if len(expressions) == 0 {
			continue
		}
		size := 1
		for _, e := range expressions {
			if size *= len(e.Values); size > maxTerms {
				break // Stop before the product can overflow.
			}
		}
		if total += size; total > maxTerms {
			return 0, fmt.Errorf("allowedTopologies expand to more than %d terms", maxTerms)
		}
	}
	return total, nil
}

// satisfies reports whether the segment satisfies an entry of allowed.
func satisfies(segment Segment, allowed []corev1.TopologySelectorTerm) bool {
	return slices.ContainsFunc(allowed, func(entry corev1.TopologySelectorTerm) bool {
		expressions := effectiveExpressions(entry)
		for _, e := range expressions {
			value, ok := segment.Get(e.Key)
			if !ok || !slices.Contains(e.Values, value) {
				return false
			}
		}
		return len(expressions) > 0 // An entry without expressions matches nothing.
	})
}

// AllowedBy reports whether the labels of a node satisfy allowedTopologies, as the scheduler decides it.
func (s Segment) AllowedBy(allowed []corev1.TopologySelectorTerm) bool { return satisfies(s, allowed) }

// otherKeys returns the keys in allowed that are not among known, sorted.
func otherKeys(allowed []corev1.TopologySelectorTerm, known []string) []string {
	var keys []string
	for _, entry := range allowed {
		for _, e := range entry.MatchLabelExpressions {
			if !slices.Contains(known, e.Key) {
				keys = append(keys, e.Key)
			}
		}
	}
	if keys == nil {
		return nil
	}
	return KeySet(keys)
}

// isEmptyTopology reports whether allowed expands to no segment.
func isEmptyTopology(allowed []corev1.TopologySelectorTerm) bool {
	return !slices.ContainsFunc(allowed, func(entry corev1.TopologySelectorTerm) bool {
		return len(effectiveExpressions(entry)) > 0
	})
}

// effectiveExpressions returns the expressions of an entry that count. Normally all of them count,
// because API validation refuses an expression without values. If there is such an expression anyway,
// only the expressions after the last such one count.
func effectiveExpressions(entry corev1.TopologySelectorTerm) []corev1.TopologySelectorLabelRequirement {
	expressions := entry.MatchLabelExpressions
	for i, expression := range slices.Backward(expressions) {
		if len(expression.Values) == 0 {
			return expressions[i+1:]
		}
	}
	return expressions
}

// appendProduct appends a segment for each combination of one value from each expression.
func appendProduct(segments []Segment, expressions []corev1.TopologySelectorLabelRequirement) []Segment {
	chosen := make([]pair, len(expressions))
	var choose func(int)
	choose = func(i int) {
		if i == len(expressions) {
			segments = append(segments, segmentOfPairs(slices.Clone(chosen)))
			return
		}
		for _, value := range expressions[i].Values {
			chosen[i] = pair{expressions[i].Key, value}
			choose(i + 1)
		}
	}
	choose(0)
	return segments
}

// sameAllowed reports whether two lists have the same entries in the same order.
func sameAllowed(a, b []corev1.TopologySelectorTerm) bool {
	return slices.EqualFunc(a, b, func(a, b corev1.TopologySelectorTerm) bool {
		return slices.EqualFunc(a.MatchLabelExpressions, b.MatchLabelExpressions,
			func(a, b corev1.TopologySelectorLabelRequirement) bool {
				return a.Key == b.Key && slices.Equal(a.Values, b.Values)
			})
	})
}

// Expansions caches the terms of allowedTopologies, so that claims of one class share them. The
// zero value is ready for use. It is safe for concurrent use. A nil Expansions caches nothing.
type Expansions struct {
	recent[[]corev1.TopologySelectorTerm, *Terms]
}

// terms returns the terms that allowed expands to. The content of allowed must never change.
func (e *Expansions) terms(allowed []corev1.TopologySelectorTerm) (*Terms, error) {
	create := func() (*Terms, error) {
		segments, err := expand(allowed)
		return NewTerms(segments), err
	}
	if e == nil {
		return create()
	}
	return e.get(allowed, sameAllowed, create)
}
