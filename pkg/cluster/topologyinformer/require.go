package topologyinformer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

var errNotSynced = errors.New("the caches of Nodes and CSINodes have not synced yet")

// Require returns the accessibility requirement of a CreateVolume request, or nil if it needs none.
// The result is shared between claims and must not be changed. A selected node that the caches lack
// is read from the API server.
//
// An error that wraps topology.ErrNodeGone means that the node does not exist. After any other
// error, a later call may succeed. If ctx ends, the error is its cause.
func (x *Index) Require(ctx context.Context, req topology.Request) (*csi.TopologyRequirement, error) {
	selected, err := x.readNodes(ctx, req)
	if err != nil {
		return nil, err
	}
	return x.require(req, selected)
}

// CanRequire reports whether Require succeeds with what the caches have. It sends no request.
func (x *Index) CanRequire(req topology.Request) bool {
	selected := x.cached(req.SelectedNode).member
	_, err := x.require(req, selected)
	return err == nil
}

// readNodes reads what the request needs and the caches lack. It returns the selected node, if any.
func (x *Index) readNodes(ctx context.Context, req topology.Request) (topology.Member, error) {
	if req.SelectedNode == "" {
		if req.Near == nil {
			return topology.Member{}, nil
		}
		return topology.Member{}, x.loadLabels(ctx, topology.AffinityKeys(req.Near))
	}

	selected, err := x.readMember(ctx, req.SelectedNode)
	if err != nil {
		return selected, err
	}

	// The allowedTopologies of the class may name labels that the index doesn't keep yet. Those
	// labels matter only if the driver has topology keys on the node, or if there is a hint.
	labelKeys := req.LabelKeys(selected.Keys)
	labelsMatter := len(selected.Keys) > 0 || req.Hint != nil
	if len(labelKeys) > 0 && labelsMatter {
		return x.readMemberWithLabels(ctx, req.SelectedNode, labelKeys)
	}
	return selected, nil
}

func (x *Index) require(req topology.Request, selected topology.Member) (*csi.TopologyRequirement, error) {
	facts, err := x.facts(req, selected)
	if err != nil {
		return nil, err
	}
	facts.Expansions = &x.expansions
	if req.Near != nil {
		facts.NodeLabels = x.nodeLabels
	}
	return topology.Require(req, facts)
}

// facts gathers what topology.Require needs to know about the selected node and the cluster.
func (x *Index) facts(req topology.Request, selected topology.Member) (facts topology.NodeFacts, err error) {
	if req.SelectedNode != "" {
		if selected.Keyless() && req.Hint == nil {
			return topology.NodeFacts{Keyless: true}, nil
		}
		if facts, err = x.factsFromNode(req, selected); err != nil {
			return topology.NodeFacts{}, err
		}
		facts.Admitted = len(req.LabelKeys(facts.Keys)) > 0
	}

	if !req.NeedsTerms() {
		return facts, nil
	}
	return x.withTerms(req, facts)
}

// factsFromNode returns the segment and the topology keys of the selected node.
func (x *Index) factsFromNode(req topology.Request, selected topology.Member) (topology.NodeFacts, error) {
	segment, err := selected.Select(req.SelectedNode)
	if err != nil {
		// The node is gone or has no usable topology, so fall back on the hint, if there is one. A hint
		// was checked against allowedTopologies when it was recorded.
		if hinted, ok := x.factsFromHint(selected, req.Hint); ok {
			return hinted, nil
		}
		return topology.NodeFacts{}, err
	}

	if len(req.LabelKeys(selected.Keys)) > 0 {
		// allowedTopologies name labels beyond the driver's keys, so check the node's labels.
		if err := selected.CheckAllowed(req.SelectedNode, req.AllowedTopologies); err != nil {
			return topology.NodeFacts{}, err
		}
	}
	return topology.NodeFacts{Node: segment, Keys: selected.Keys}, nil
}

// withTerms adds the segments of the cluster to facts, in the form that CreateVolume needs. If no node
// is selected, it also adds the topology keys of all nodes. It fails if the labels for the keys have
// not been listed yet.
func (x *Index) withTerms(req topology.Request, facts topology.NodeFacts) (topology.NodeFacts, error) {
	x.mu.Lock()
	defer x.mu.Unlock()

	if req.SelectedNode == "" {
		facts.Keys = x.table.registeredKeys()
		facts.Keyless = x.table.keyless()
	}

	switch {
	case !x.hasListed():
		return facts, errNotSynced
	case !hasAll(x.listedKeys, facts.Keys):
		return facts, fmt.Errorf("the labels of the nodes for the topology keys [%s] are being read",
			strings.Join(facts.Keys, " "))
	case req.SelectedNode == "":
		facts.Terms = x.table.allTerms()
	case facts.Admitted:
		facts.Terms = x.table.filteredTerms(facts.Keys, req.AllowedTopologies)
	default:
		facts.Terms = x.table.termsOf(facts.Keys)
	}
	return facts, nil
}

// hasListed reports whether both Nodes and CSINodes have been listed. The caller must hold mu.
func (x *Index) hasListed() bool { return x.listedKeys != nil && x.csiNodesSynced }

// cachedNode is what the caches have about a node at one moment.
type cachedNode struct {
	member topology.Member
	// listed reports that both Nodes and CSINodes have been listed.
	listed bool
	// complete reports that the caches have the Node, its CSINode, and the labels for its topology keys.
	complete bool
}

func (x *Index) cached(node string) cachedNode {
	x.mu.Lock()
	defer x.mu.Unlock()

	member := x.table.nodes[node].member()
	return cachedNode{
		member:   member,
		listed:   x.hasListed(),
		complete: member.NodeExists && member.CSINodeExists && hasAll(x.listedKeys, member.Keys),
	}
}

// readMember returns a node's topology. It asks the API server if the caches are incomplete.
func (x *Index) readMember(ctx context.Context, node string) (topology.Member, error) {
	cached := x.cached(node)
	member := cached.member
	switch {
	case !cached.listed:
		return member, errNotSynced
	case cached.complete, x.cfg.Client == nil: // An index from NewFixed has no client.
		return member, nil
	}

	// Many claims may wait for a node that is gone, so concurrent calls share one read. loop.Guard
	// turns a panic into an error, because singleflight would repeat the panic in every caller.
	live, err, _ := x.liveReads.Do(node, func() (any, error) {
		err := loop.Guard(ctx, component, func() (err error) {
			member, err = x.Live(ctx, node)
			return err
		})
		return member, err
	})
	if ctx.Err() != nil {
		return member, fmt.Errorf("read node %q: %w", node, context.Cause(ctx))
	}
	return live.(topology.Member), err //nolint:forcetypeassert // The function above returns this type.
}

// factsFromHint derives the facts about a node that is gone or unusable from a hint, which is the
// segment that an earlier request for the claim preferred. Users can write the object that the hint
// comes from, so only the driver's topology keys are used. It returns false if the hint has none of
// those keys, or lacks a key that the node's CSINode lists.
func (x *Index) factsFromHint(m topology.Member, hint map[string]string) (topology.NodeFacts, bool) {
	x.mu.Lock()
	driverKeys := x.driverKeys
	x.mu.Unlock()

	node := topology.Restrict(hint, func(key string) bool { return driverKeys[key] || slices.Contains(m.Keys, key) })
	if len(m.Keys) > 0 {
		node, _ = node.Project(m.Keys)
	}
	return topology.NodeFacts{Node: node, Keys: slices.Sorted(maps.Keys(node.Map()))}, !node.IsEmpty()
}
