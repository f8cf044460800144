package topology

import (
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"strconv"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// ErrNodeGone means that the node that was selected for a claim, or its CSINode, does not exist.
// Another node must then be selected, unless the outcome of a CreateVolume call is unknown.
var ErrNodeGone = errors.New("the selected node is gone")

// Request is what a claim, its class and the flags say about the topology of a volume. Require turns it
// into a list of terms, each of which is a segment such as a zone. The zero value needs no requirement.
type Request struct {
	// ClaimName decides which term is the first preferred one if no node is selected.
	ClaimName string
	// ClaimUID stands in for an empty name.
	ClaimUID types.UID
	// AllowedTopologies are those of the class, translated if the class is one of an in-tree
	// plugin. Their content must never change.
	AllowedTopologies []corev1.TopologySelectorTerm
	// SelectedNode is the node that was selected for the claim, if there is one.
	SelectedNode string

	// Strict makes the segment of the selected node the only term (--strict-topology).
	Strict bool
	// Immediate makes NodeFacts.Terms, which cover the whole cluster, the terms of a claim that has neither
	// a selected node nor allowedTopologies (--immediate-topology).
	Immediate bool
	// KeepNodeTopology (--keep-node-topology) applies to claims with a selected node. The terms are
	// then the cluster's segments that satisfy allowedTopologies, rather than allowedTopologies
	// themselves, so the first preferred term is the node's complete segment. It also lets
	// allowedTopologies name any label of the nodes.
	KeepNodeTopology bool
	// Optional means that a driver without topology keys gets no requirement rather than an error,
	// unless the class has allowedTopologies (--topology-optional).
	Optional bool

	// Near is the node affinity of a clone's source, or nil. Without a selected node, the terms
	// from which the source can be reached are preferred.
	Near *corev1.VolumeNodeAffinity
	// Hint is the first preferred term of the request that an earlier process sent, or nil. If
	// SelectedNode does not exist, Hint is restricted to the driver's keys and stands in for that
	// node. Without a Hint, a missing node is an error. If no node is selected, Hint stays the first
	// preferred term.
	Hint map[string]string
}

// LabelKeys returns the keys of allowedTopologies that must be checked against the labels of Nodes,
// because they are not among the driver's keys on the selected node. It returns none unless a node
// is selected and KeepNodeTopology is set.
func (r Request) LabelKeys(driverKeys []string) []string {
	if !r.KeepNodeTopology || r.SelectedNode == "" {
		return nil
	}
	return otherKeys(r.AllowedTopologies, driverKeys)
}

// NeedsTerms reports whether Require uses NodeFacts.Terms for this request.
func (r Request) NeedsTerms() bool {
	switch {
	case r.SelectedNode == "":
		return len(r.AllowedTopologies) == 0 && r.Immediate
	case r.Strict:
		return false
	default:
		return len(r.AllowedTopologies) == 0 || r.KeepNodeTopology
	}
}

// NodeFacts is what a requirement depends on besides the request.
type NodeFacts struct {
	// Node is the segment of the selected node, if there is one.
	Node Segment
	// Keys are the topology keys that the driver registered on the selected node or, if none is
	// selected, on any node. Require uses them for error messages.
	Keys []string
	// Terms are the segments of the cluster. If a node is selected, they cover only the nodes that have
	// all of Keys, and have no other keys. Otherwise, they are such terms for each set of keys that
	// the driver registered on some node. They are used only if Request.NeedsTerms returns true.
	Terms *Terms
	// Expansions, if not nil, caches the terms of allowedTopologies.
	Expansions *Expansions
	// Keyless reports that the driver has no topology keys on the selected node or, if none is
	// selected, on any node where it is registered.
	Keyless bool
	// Admitted reports that the caller has already checked the nodes of Node and Terms against
	// allowedTopologies. See Request.LabelKeys.
	Admitted bool
	// NodeLabels, if not nil, returns the labels of the driver's nodes, with the keys of Request.Near.
	NodeLabels func() []Segment
}

// Require returns the accessibility requirement for a request, or nil if it needs none. The
// preferred terms are a rotation of the requisite ones, unless Near or Hint moves some to the
// front. The result shares its terms with other results and must not be changed.
func Require(req Request, facts NodeFacts) (*csi.TopologyRequirement, error) {
	// A driver without topology keys has no segments, which matters if the terms come from nodes.
	if facts.Keyless && (req.SelectedNode != "" || req.NeedsTerms()) {
		return nil, checkKeyless(req)
	}
	if facts.Admitted {
		req.AllowedTopologies = nil // The caller has applied them.
	}
	if req.SelectedNode != "" {
		return requireNode(req, facts)
	}
	if len(req.AllowedTopologies) == 0 && !req.Immediate {
		return nil, nil
	}

	terms, err := requisite(req, facts)
	if err != nil || terms.Len() == 0 {
		return nil, err
	}
	requirement := terms.requirement(spread(req.ClaimName, string(req.ClaimUID), terms.Len()))
	if req.Near != nil {
		requirement.Preferred = nearFirst(requirement.GetPreferred(), req.Near, facts.NodeLabels)
	}
	if req.Hint != nil {
		requirement.Preferred, _ = toFront(requirement.GetPreferred(), func(term map[string]string) bool {
			return maps.Equal(term, req.Hint)
		})
	}
	return requirement, nil
}

// checkKeyless returns an error unless the request may do without a requirement when the driver has no
// topology keys.
func checkKeyless(r Request) error {
	problem := "no available topology found: no node has registered the driver with a topology key"
	if r.SelectedNode != "" {
		problem = fmt.Sprintf("no topology key found on CSINode %q: the driver is registered there without topology keys",
			r.SelectedNode)
	}
	switch {
	case len(r.AllowedTopologies) > 0:
		return fmt.Errorf("%s, and --topology-optional does not apply to a StorageClass with allowedTopologies", problem)
	case !r.Optional:
		return fmt.Errorf("%s; if its volumes can be reached from all nodes, set --topology-optional", problem)
	}
	return nil
}

// requireNode is Require for a claim with a selected node.
func requireNode(req Request, facts NodeFacts) (*csi.TopologyRequirement, error) {
	if req.Strict {
		if len(req.AllowedTopologies) > 0 && !satisfies(facts.Node, req.AllowedTopologies) {
			return nil, fmt.Errorf("topology {%s} of the selected node %q is not in allowedTopologies %s%s",
				facts.Node, req.SelectedNode, describe(req.AllowedTopologies), adviseLabels(req, facts))
		}
		return NewTerms([]Segment{facts.Node}).requirement(0), nil
	}

	terms, err := requisite(req, facts)
	if err != nil || terms.Len() == 0 {
		return nil, err
	}
	first := terms.firstIn(facts.Node)
	if first < 0 {
		return nil, fmt.Errorf("topology {%s} of the selected node %q is not in the requisite topology %s%s",
			facts.Node, req.SelectedNode, terms.describe(), adviseLabels(req, facts))
	}
	return terms.requirement(first), nil
}

// adviseLabels returns advice to append to an error if allowedTopologies name keys the driver lacks.
func adviseLabels(r Request, f NodeFacts) string {
	if r.KeepNodeTopology || len(otherKeys(r.AllowedTopologies, f.Keys)) == 0 {
		return ""
	}
	return "; to check allowedTopologies against the labels of the node, set --keep-node-topology"
}

// requisite returns the required terms. They are empty only if allowedTopologies expand to nothing.
func requisite(req Request, facts NodeFacts) (*Terms, error) {
	// allowedTopologies become the terms directly, unless they must filter the cluster's segments.
	if len(req.AllowedTopologies) > 0 && (isEmptyTopology(req.AllowedTopologies) || !req.NeedsTerms()) {
		return facts.Expansions.terms(req.AllowedTopologies)
	}

	terms := facts.Terms
	if req.SelectedNode != "" {
		// The terms may lack the node if it comes from a hint or from the API server.
		terms = terms.with(facts.Node)
	}
	if terms.Len() == 0 {
		return nil, noTerms(facts.Keys)
	}
	if len(req.AllowedTopologies) == 0 {
		return terms, nil
	}

	allowed := terms.satisfying(req.AllowedTopologies)
	if allowed.Len() == 0 {
		return nil, fmt.Errorf("no available topology found: allowedTopologies %s match none of %s",
			describe(req.AllowedTopologies), terms.describe())
	}
	return allowed, nil
}

// noTerms returns the error for a cluster without terms.
func noTerms(keys []string) error {
	if len(keys) == 0 {
		return errors.New("no available topology found: no node has registered the driver with a topology key: check that its node plugin is running, and inspect the CSINode objects")
	}
	return fmt.Errorf(
		"no available topology found: the driver's topology keys [%s] are not found as labels on any node where it registered them",
		strings.Join(keys, " "))
}

// maxListed bounds the lists in error messages, which are recorded as events.
const maxListed = 10

// abbreviate formats the first maxListed items, and appends "and N more" if there are others.
func abbreviate[T any](items []T, text func(T) string) []string {
	var texts []string
	for _, item := range items[:min(len(items), maxListed)] {
		texts = append(texts, text(item))
	}
	if more := len(items) - maxListed; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return texts
}

func (t *Terms) describe() string {
	texts := abbreviate(t.Segments(), func(s Segment) string { return "{" + s.String() + "}" })
	return "[" + strings.Join(texts, " ") + "]"
}

func describe(allowed []corev1.TopologySelectorTerm) string {
	texts := abbreviate(allowed, func(entry corev1.TopologySelectorTerm) string {
		var expressions []string
		for _, e := range entry.MatchLabelExpressions {
			values := abbreviate(e.Values, func(value string) string { return value })
			expressions = append(expressions, fmt.Sprintf("%s in (%s)", e.Key, strings.Join(values, ",")))
		}
		return "{" + strings.Join(expressions, " and ") + "}"
	})
	return "[" + strings.Join(texts, " ") + "]"
}

// spread returns the index of the term, out of n, that a claim prefers first. The claims of successive
// StatefulSet replicas get successive terms, and all claims of one replica get the same term. uid is
// used if name is empty.
func spread(name, uid string, n int) int {
	hash, ordinal := spreadKey(name, uid)
	// The addition must wrap around at 32 bits, as it does in kubernetes-csi/external-provisioner.
	return int((hash + ordinal) % uint32(n)) //nolint:gosec // The length of a list fits in 32 bits.
}

// spreadKey splits a claim's name, <template>-<set>-<ordinal>, into the set's hash and the ordinal.
func spreadKey(name, uid string) (hash, ordinal uint32) {
	if name == "" {
		return fnv1(uid), 0
	}
	prefix, suffix, _ := strings.CutLast(name, "-")
	number, err := strconv.ParseUint(suffix, 10, 32)
	if err != nil {
		return fnv1(name), 0
	}
	if _, set, hasTemplate := strings.CutLast(prefix, "-"); hasTemplate {
		return fnv1(set), uint32(number)
	}
	return fnv1(prefix), uint32(number)
}

// fnv1 is 32-bit FNV-1.
func fnv1(s string) uint32 {
	h := fnv.New32()
	h.Write([]byte(s))
	return h.Sum32()
}
