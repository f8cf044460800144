package cluster

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// pvTemplate is the decoded template of a boundPV. It is shared, and must not be changed.
//
// A single value that differs from volume to volume would give each its own template, which is larger
// than the rest of the boundPV. Such annotations and attributes therefore have a gap in the template,
// which is an empty value.
type pvTemplate struct {
	pv          corev1.PersistentVolume
	annotations gappedMap
	attributes  gappedMap
}

// Unmarshal decodes a template, for decodeShared.
func (t *pvTemplate) Unmarshal(data []byte) error {
	if err := t.pv.Unmarshal(data); err != nil {
		return err
	}
	t.annotations = newGappedMap(t.pv.Annotations)
	t.attributes = newGappedMap(t.pv.Spec.CSI.VolumeAttributes)
	return nil
}

// takeOwnValues leaves a gap in place of each value that contains one of the names, such as a subDir or
// a deletion Secret that is named after the claim. It returns the values of all gaps, sorted by key.
func takeOwnValues(entries map[string]string, names []string) []string {
	gaps := sortedKeysWhere(entries, func(value string) bool {
		isInValue := func(name string) bool { return name != "" && strings.Contains(value, name) }
		return value == "" || slices.ContainsFunc(names, isInValue)
	})
	values := make([]string, len(gaps))
	for i, key := range gaps {
		values[i] = entries[key]
		entries[key] = ""
	}
	return values
}

func sortedKeysWhere(entries map[string]string, matches func(value string) bool) (keys []string) {
	for key, value := range entries {
		if matches(value) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	return keys
}

// gappedMap is a map that takeOwnValues has changed.
type gappedMap struct {
	entries map[string]string
	// gaps are the sorted keys of the empty values.
	gaps []string
}

func newGappedMap(entries map[string]string) gappedMap {
	return gappedMap{entries, sortedKeysWhere(entries, func(value string) bool { return value == "" })}
}

// filled returns the map as it was. The values of the gaps are the fields from index first onward. If
// all of them are empty, as with a volume that has no deletion Secret, the result is the shared map.
func (m gappedMap) filled(fields packed, first int) map[string]string {
	var filled map[string]string
	for i, key := range m.gaps {
		if value := fields.field(first + i); value != "" {
			if filled == nil {
				filled = maps.Clone(m.entries)
			}
			filled[key] = value
		}
	}
	if filled == nil {
		return m.entries
	}
	return filled
}
