package cluster

import "strings"

// SplitPath splits the URL path of an API request for a resource, without the version and the namespace. group is empty
// for the core group. words are the resource and, if present, the name of the object and the subresource. words is nil
// if the path contains no resource.
func SplitPath(path string) (group string, words []string) {
	words = strings.Split(strings.Trim(path, "/"), "/")
	switch {
	case len(words) > 2 && words[0] == "api":
		words = words[2:]
	case len(words) > 3 && words[0] == "apis":
		group, words = words[1], words[3:]
	default:
		return "", nil
	}
	if len(words) > 2 && words[0] == "namespaces" {
		words = words[2:]
	}
	return group, words
}
