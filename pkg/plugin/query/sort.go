package query

import "sort"

// Sort is like slices.SortFunc, for the rows of an answer. The compiler copies that function for each
// type of struct, which adds about 20 KB to the binary each time.
func Sort[T any](rows []T, compare func(a, b T) int) {
	sort.Slice(rows, func(i, j int) bool { return compare(rows[i], rows[j]) < 0 })
}
