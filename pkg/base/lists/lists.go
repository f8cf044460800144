// Package lists has the helpers for slices that the standard library lacks.
package lists

// Filter returns a new slice with the items for which keep is true. It returns nil if there are none,
// which JSON shows as null rather than as an empty list.
func Filter[T any](items []T, keep func(T) bool) []T {
	var kept []T
	for _, item := range items {
		if keep(item) {
			kept = append(kept, item)
		}
	}
	return kept
}
