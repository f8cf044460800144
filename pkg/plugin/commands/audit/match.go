package audit

// This file matches volume handles with volume IDs that aren't equal to them. The handle that is
// translated from an in-tree PersistentVolume may be incomplete, or spelled differently.

import (
	"path"
	"slices"
	"strings"
)

// unspecified is the segment that a translated handle has in place of what the in-tree
// PersistentVolume doesn't say, such as the project or the zone.
const unspecified = "UNSPECIFIED"

// partialHandles holds handles with unspecified segments, by their baseName.
type partialHandles map[string][]string

// addIfPartial adds the handle unless it is complete.
func (p partialHandles) addIfPartial(handle string) {
	if strings.Contains(handle, unspecified) {
		name := baseName(handle)
		p[name] = append(p[name], handle)
	}
}

// matching returns the handles that may refer to the volume with this ID, or nil if none does.
func (p partialHandles) matching(id string) []string {
	var matches []string
	for _, handle := range p[baseName(id)] {
		if slices.EqualFunc(strings.Split(handle, "/"), strings.Split(id, "/"), segmentMatches) {
			matches = append(matches, handle)
		}
	}
	return matches
}

// segmentMatches compares one segment of a handle with the same segment of an ID. An unspecified
// segment matches anything.
func segmentMatches(handleSegment, idSegment string) bool {
	return handleSegment == idSegment || handleSegment == unspecified
}

// baseName returns the last segment of an ID in lower case. Different spellings of one volume's ID
// usually have that in common.
func baseName(id string) string {
	return strings.ToLower(path.Base(id))
}
