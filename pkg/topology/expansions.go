package topology

import corev1 "k8s.io/api/core/v1"

// Expansions caches the terms of allowedTopologies, so that claims of one class share them. The zero value is ready for use. It is safe
// for concurrent use. A nil Expansions caches nothing.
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
