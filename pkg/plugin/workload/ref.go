package workload

import (
	"fmt"
	"strings"
)

// Kind is a kind of object that has a pod spec.
type Kind string

// The kinds that Get reads.
const (
	Deployment  Kind = "Deployment"
	StatefulSet Kind = "StatefulSet"
	DaemonSet   Kind = "DaemonSet"
	Pod         Kind = "Pod"
)

// Arg returns the kind as an argument of kubectl, such as "deployment".
func (k Kind) Arg() string {
	return strings.ToLower(string(k))
}

// kindsByName has the names that kubectl accepts for each kind.
var kindsByName = map[string]Kind{
	"deploy":       Deployment,
	"deployment":   Deployment,
	"deployments":  Deployment,
	"sts":          StatefulSet,
	"statefulset":  StatefulSet,
	"statefulsets": StatefulSet,
	"ds":           DaemonSet,
	"daemonset":    DaemonSet,
	"daemonsets":   DaemonSet,
	"po":           Pod,
	"pod":          Pod,
	"pods":         Pod,
}

// Ref names a workload within a namespace.
type Ref struct {
	Kind Kind
	Name string
}

// ParseRef parses KIND/NAME as kubectl does.
func ParseRef(text string) (Ref, error) {
	prefix, name, _ := strings.Cut(text, "/")
	kind, known := kindsByName[strings.TrimSuffix(strings.ToLower(prefix), ".apps")]
	if !known || name == "" || strings.Contains(name, "/") {
		return Ref{}, fmt.Errorf("%q is not a workload: use deploy/NAME, sts/NAME, ds/NAME or pod/NAME", text)
	}
	return Ref{Kind: kind, Name: name}, nil
}
