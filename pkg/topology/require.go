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
	// Strict requires the segment of the selected node and no other (--strict-topology).
	Strict bool
	// Immediate requires the segments of the cluster if there is neither a selected node nor
	// allowedTopologies (--immediate-topology).
	Immediate bool
	// KeepNodeTopology (--keep-node-topology) applies to claims with a selected node. Instead of
	// allowedTopologies, it sends the cluster's segments that satisfy them, so that the first preferred
	// term is the node's complete segment. It also lets allowedTopologies name any label of the nodes.
	KeepNodeTopology bool
	// Optional requires nothing of a driver that is registered without keys, unless there are
	// allowedTopologies (--topology-optional).
	Optional bool
	// Near is the node affinity of a clone's source, or nil. Without a selected node, the terms
	// from which the source can be reached are preferred.
	Near *corev1.VolumeNodeAffinity
	// Hint is the first preferred term of an earlier process's request, or nil. Restricted to the
	// driver's keys, it stands in for a SelectedNode that does not exist, which is otherwise an
	// error. Without a selected node, it stays the first preferred term.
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

// NeedsTerms reports whether Require uses Facts.Terms for this request.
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

// Facts is what a requirement depends on besides the request.
type Facts struct {
	// Node is the segment of the selected node, if there is one.
	Node Segment
	// Keys are, for error messages, the topology keys that the driver registered on the selected
	// node, or else on any node.
	Keys []string
	// Terms are the segments of all nodes. For a selected node they are only those with all of
	// Keys, restricted to Keys. They are used only if Request.NeedsTerms returns true.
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
func Require(r Request, f Facts) (*csi.TopologyRequirement, error) {
	if f.Keyless && (r.SelectedNode != "" || r.NeedsTerms()) {
		return nil, checkKeyless(r)
	}
	if f.Admitted {
		r.AllowedTopologies = nil
	}
	if r.SelectedNode != "" {
		return requireNode(r, f)
	}
	if len(r.AllowedTopologies) == 0 && !r.Immediate {
		return nil, nil
	}

	terms, err := requisite(r, f)
	if err != nil || terms.Len() == 0 {
		return nil, err
	}
	requirement := terms.requirement(spread(r.ClaimName, string(r.ClaimUID), terms.Len()))
	if r.Near != nil {
		requirement.Preferred = nearFirst(requirement.GetPreferred(), r.Near, f.NodeLabels)
	}
	if r.Hint != nil {
		requirement.Preferred, _ = toFront(requirement.GetPreferred(), func(term map[string]string) bool {
			return maps.Equal(term, r.Hint)
		})
	}
	return requirement, nil
}

// checkKeyless returns nil if a driver that is registered without keys needs no requirement.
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
func requireNode(r Request, f Facts) (*csi.TopologyRequirement, error) {
	if r.Strict {
		if len(r.AllowedTopologies) > 0 && !satisfies(f.Node, r.AllowedTopologies) {
			return nil, fmt.Errorf("topology {%s} of the selected node %q is not in allowedTopologies %s%s",
				f.Node, r.SelectedNode, describe(r.AllowedTopologies), adviseLabels(r, f))
		}
		return NewTerms([]Segment{f.Node}).requirement(0), nil
	}

	terms, err := requisite(r, f)
	if err != nil || terms.Len() == 0 {
		return nil, err
	}
	first := terms.firstIn(f.Node)
	if first < 0 {
		return nil, fmt.Errorf("topology {%s} of the selected node %q is not in the requisite topology %s%s",
			f.Node, r.SelectedNode, terms.describe(), adviseLabels(r, f))
	}
	return terms.requirement(first), nil
}

// adviseLabels returns advice to append to an error if allowedTopologies name keys the driver lacks.
func adviseLabels(r Request, f Facts) string {
	if r.KeepNodeTopology || len(otherKeys(r.AllowedTopologies, f.Keys)) == 0 {
		return ""
	}
	return "; to check allowedTopologies against the labels of the node, set --keep-node-topology"
}

// requisite returns the required terms. They are empty only if allowedTopologies expand to nothing.
func requisite(r Request, f Facts) (*Terms, error) {
	if len(r.AllowedTopologies) > 0 && (isEmptyTopology(r.AllowedTopologies) || !r.NeedsTerms()) {
		return f.Expansions.terms(r.AllowedTopologies)
	}

	terms := f.Terms
	if r.SelectedNode != "" {
		// The terms may lack the node if it comes from a hint or from the API server.
		terms = terms.with(f.Node)
	}
	if terms.Len() == 0 {
		return nil, noTerms(f.Keys)
	}
	if len(r.AllowedTopologies) == 0 {
		return terms, nil
	}

	allowed := terms.satisfying(r.AllowedTopologies)
	if allowed.Len() == 0 {
		return nil, fmt.Errorf("no available topology found: allowedTopologies %s match none of %s",
			describe(r.AllowedTopologies), terms.describe())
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

// listed returns the first maxListed items as texts, and the number of the others.
func listed[T any](items []T, text func(T) string) []string {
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
	texts := listed(t.Segments(), func(s Segment) string { return "{" + s.String() + "}" })
	return "[" + strings.Join(texts, " ") + "]"
}

func describe(allowed []corev1.TopologySelectorTerm) string {
	texts := listed(allowed, func(entry corev1.TopologySelectorTerm) string {
		var expressions []string
		for _, e := range entry.MatchLabelExpressions {
			values := listed(e.Values, func(value string) string { return value })
			expressions = append(expressions, fmt.Sprintf("%s in (%s)", e.Key, strings.Join(values, ",")))
		}
		return "{" + strings.Join(expressions, " and ") + "}"
	})
	return "[" + strings.Join(texts, " ") + "]"
}

// spread returns which of n terms a claim prefers first. The claims of a StatefulSet get successive
// terms by their ordinal, and those of one replica get the same. uid is used if name is empty.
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
	last := strings.LastIndexByte(name, '-')
	if last < 0 {
		return fnv1(name), 0
	}
	number, err := strconv.ParseUint(name[last+1:], 10, 32)
	if err != nil {
		return fnv1(name), 0
	}
	set := name[:last]
	return fnv1(set[strings.LastIndexByte(set, '-')+1:]), uint32(number)
}

// fnv1 is 32-bit FNV-1.
func fnv1(s string) uint32 {
	h := fnv.New32()
	h.Write([]byte(s))
	return h.Sum32()
}
