package audit

import (
	"path"
	"regexp"
	"slices"
	"strings"
)

// unspecified stands in a migrated handle for what the in-tree PersistentVolume does not tell, such as project and zone.
const unspecified = "UNSPECIFIED"

// partialHandles are handles with unspecified segments, by their baseName.
type partialHandles map[string][]string

// add ignores a complete handle.
func (p partialHandles) add(handle string) {
	if strings.Contains(handle, unspecified) {
		name := baseName(handle)
		p[name] = append(p[name], handle)
	}
}

// matching returns the handles that may mean the volume with that ID.
func (p partialHandles) matching(id string) []string {
	fits := func(want, got string) bool { return want == got || want == unspecified }
	var found []string
	for _, handle := range p[baseName(id)] {
		if slices.EqualFunc(strings.Split(handle, "/"), strings.Split(id, "/"), fits) {
			found = append(found, handle)
		}
	}
	return found
}

// baseName returns what different spellings of a volume's ID usually have in common.
func baseName(id string) string { return strings.ToLower(path.Base(id)) }

// claimIn returns the claim whose volume name the ID contains, "" for none. All names begin with the prefix and have one
// length.
func claimIn(id, prefix string, claims map[string]string) string {
	length := 0
	for name := range claims {
		length = len(name)
		break
	}
	for at := 0; length > 0; at++ {
		next := strings.Index(id[at:], prefix+"-")
		if next < 0 || at+next+length > len(id) {
			break
		}
		at += next
		if claim, ok := claims[id[at:at+length]]; ok {
			return claim
		}
	}
	return ""
}

var uuid = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// claimByUID returns the claim whose UID the ID contains, "" for none. Names from --volume-name-template, or from
// earlier flags, have only that in common.
func claimByUID(id string, claims map[string]string) string {
	for _, uid := range uuid.FindAllString(id, -1) {
		if claim, ok := claims[uid]; ok {
			return claim
		}
	}
	return ""
}
