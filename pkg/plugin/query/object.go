package query

import (
	"fmt"
	"slices"
	"strings"
)

// This file parses the argument with which the user names a claim or a PersistentVolume.

// The names that kubectl accepts for the two kinds.
var (
	claimKinds = []string{"pvc", "persistentvolumeclaim", "persistentvolumeclaims"}
	pvKinds    = []string{"pv", "persistentvolume", "persistentvolumes"}
)

// Object is the claim or the PersistentVolume that a command line names.
type Object struct {
	// Namespace is the namespace that the user gave, or "" if there was none.
	Namespace string
	// Claim is the name of the claim, or "" if the object is a PersistentVolume.
	Claim string
	// PV is the name of the PersistentVolume, or "" if the object is a claim.
	PV string
}

// ParseObject parses NAME, pvc/NAME, NAMESPACE/NAME or pv/NAME. namespace is the value of
// --namespace. That flag is the only way to select a namespace that is named like a kind.
func ParseObject(arg, namespace string) (Object, error) {
	prefix, name, hasSlash := strings.Cut(arg, "/")
	switch {
	case !hasSlash:
		return Object{Namespace: namespace, Claim: arg}, nil
	case prefix == "" || name == "" || strings.Contains(name, "/"):
		return Object{}, fmt.Errorf("%q is not a valid name: write NAME, pvc/NAME, NAMESPACE/NAME or pv/NAME", arg)
	case slices.Contains(claimKinds, prefix):
		return Object{Namespace: namespace, Claim: name}, nil
	case slices.Contains(pvKinds, prefix):
		return Object{Namespace: namespace, PV: name}, nil
	}

	// The prefix is not a kind, so it is a namespace.
	if namespace != "" && namespace != prefix {
		return Object{}, fmt.Errorf("%q and --namespace=%s name two namespaces; remove one of them", arg, namespace)
	}
	return Object{Namespace: prefix, Claim: name}, nil
}

// IsKind reports whether ParseObject reads the word as a kind, and not as a namespace, when it comes
// before a slash.
func IsKind(word string) bool {
	return slices.Contains(claimKinds, word) || slices.Contains(pvKinds, word)
}
