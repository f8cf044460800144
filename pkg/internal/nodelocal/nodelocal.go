// Package nodelocal determines which single node a volume or a request belongs to. It does no I/O.
package nodelocal

import (
	"maps"
	"slices"
)

// IsSegmentOf reports whether a topology segment names the node, as that of local storage does.
func IsSegmentOf(segment map[string]string, node string) bool {
	return node != "" && slices.Contains(slices.Collect(maps.Values(segment)), node)
}
