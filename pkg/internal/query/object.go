package query

import (
	"fmt"
	"slices"
	"strings"
)

// The names of the kinds, as in kubectl.
var (
	claimKinds = []string{"pvc", "persistentvolumeclaim", "persistentvolumeclaims"}
	pvKinds    = []string{"pv", "persistentvolume", "persistentvolumes"}
)

// IsKind reports whether ParseObject takes the word before a slash for a kind.
func IsKind(word string) bool {
	return slices.Contains(claimKinds, word) || slices.Contains(pvKinds, word)
}

// Object is the claim or the PersistentVolume that a command line names.
type Object struct{ Namespace, Claim, PV string }

// ParseObject parses NAME, pvc/NAME, NAMESPACE/NAME or pv/NAME. namespace is the value of --namespace, which a namespace
// with the name of a kind needs.
func ParseObject(arg, namespace string) (Object, error) {
	before, name, found := strings.Cut(arg, "/")
	switch {
	case !found:
		return Object{Namespace: namespace, Claim: arg}, nil
	case before == "" || name == "" || strings.Contains(name, "/"):
		return Object{}, fmt.Errorf("%q is not a valid name: write NAME, pvc/NAME, NAMESPACE/NAME or pv/NAME", arg)
	case slices.Contains(claimKinds, before):
		return Object{Namespace: namespace, Claim: name}, nil
	case slices.Contains(pvKinds, before):
		return Object{Namespace: namespace, PV: name}, nil
	case namespace != "" && namespace != before:
		return Object{}, fmt.Errorf("%q and --namespace=%s name two namespaces; remove one of them", arg, namespace)
	}
	return Object{Namespace: before, Claim: name}, nil
}
