package segments

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

var errNotSynced = errors.New("the caches of Nodes and CSINodes have not synced yet")

// Require returns the accessibility requirement of a CreateVolume request, or nil if it needs none.
// The result is shared between claims and must not be changed. A selected node that the caches lack
// is read from the API server.
//
// An error that wraps topology.ErrNodeGone means that the node does not exist. After any other
// error, a later call may succeed. If ctx ends, the error is its cause.
func (x *Index) Require(ctx context.Context, req topology.Request) (*csi.TopologyRequirement, error) {
	var selected topology.Member
	var err error
	if req.SelectedNode != "" {
		selected, err = x.readMember(ctx, req.SelectedNode)
		// The allowedTopologies of the class may name labels that the index doesn't keep yet. Those
		// labels matter only if the driver has topology keys on the node, or if there is a hint.
		if keys := req.LabelKeys(selected.Keys); err == nil && len(keys) > 0 &&
			(len(selected.Keys) > 0 || req.Hint != nil) {
			selected, err = x.readMemberWithLabels(ctx, req.SelectedNode, keys)
		}
	} else if req.Near != nil {
		err = x.loadLabels(ctx, topology.AffinityKeys(req.Near))
	}
	if err != nil {
		return nil, err
	}
	return x.require(req, selected)
}

// CanRequire reports whether Require succeeds with what the caches have. It sends no request.
func (x *Index) CanRequire(req topology.Request) bool {
	x.mu.Lock()
	selected := x.table.nodes[req.SelectedNode].member()
	x.mu.Unlock()
	_, err := x.require(req, selected)
	return err == nil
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

// facts gathers what topology.Require needs to know about the selected node and the cluster. The
// "terms" in the result are the segments of the cluster, in the form that CreateVolume needs.
func (x *Index) facts(req topology.Request, selected topology.Member) (topology.Facts, error) {
	if req.SelectedNode == "" {
		if !req.NeedsTerms() {
			return topology.Facts{}, nil
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		return x.withTerms(topology.Facts{Keys: x.table.registeredKeys(), Keyless: x.table.keyless()}, x.table.allTerms)
	}
	if selected.Keyless() && req.Hint == nil {
		return topology.Facts{Keyless: true}, nil
	}

	var err error
	facts := topology.Facts{Keys: selected.Keys}
	if facts.Node, err = selected.Select(req.SelectedNode); err != nil {
		// The node is gone or has no usable topology, so fall back on the hint, if there is one.
		hinted, ok := x.factsFromHint(selected, req.Hint)
		if !ok {
			return topology.Facts{}, err
		}
		facts = hinted
	} else if len(req.LabelKeys(selected.Keys)) > 0 {
		// allowedTopologies name labels beyond the driver's keys, so check the node's labels. The branch
		// above needs no such check, because a hint was checked when it was recorded.
		if err := selected.CheckAllowed(req.SelectedNode, req.AllowedTopologies); err != nil {
			return topology.Facts{}, err
		}
	}

	facts.Admitted = len(req.LabelKeys(facts.Keys)) > 0
	if !req.NeedsTerms() {
		return facts, nil
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	return x.withTerms(facts, func() *topology.Terms {
		if facts.Admitted {
			return x.table.filteredTerms(facts.Keys, req.AllowedTopologies)
		}
		return x.table.termsOf(facts.Keys)
	})
}

// withTerms adds the segments of the cluster to facts. It fails if the labels for facts.Keys have not
// been listed yet. The caller must hold mu.
func (x *Index) withTerms(facts topology.Facts, terms func() *topology.Terms) (topology.Facts, error) {
	switch {
	case x.listedKeys == nil || !x.csiNodesSynced:
		return facts, errNotSynced
	case !hasAll(x.listedKeys, facts.Keys):
		return facts, fmt.Errorf("the labels of the nodes for the topology keys [%s] are being read",
			strings.Join(facts.Keys, " "))
	}
	facts.Terms = terms()
	return facts, nil
}

// readMember returns a node's topology. It asks the API server if the caches are incomplete.
func (x *Index) readMember(ctx context.Context, node string) (topology.Member, error) {
	x.mu.Lock()
	member := x.table.nodes[node].member()
	synced := x.listedKeys != nil && x.csiNodesSynced
	isCached := member.NodeExists && member.CSINodeExists && hasAll(x.listedKeys, member.Keys)
	x.mu.Unlock()

	switch {
	case !synced:
		return member, errNotSynced
	case isCached, x.cfg.Client == nil: // An index from NewFixed has no client.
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
func (x *Index) factsFromHint(m topology.Member, hint map[string]string) (topology.Facts, bool) {
	x.mu.Lock()
	driverKeys := x.driverKeys
	x.mu.Unlock()

	node := topology.Restrict(hint, func(key string) bool { return driverKeys[key] || slices.Contains(m.Keys, key) })
	if len(m.Keys) > 0 {
		node, _ = node.Project(m.Keys)
	}
	return topology.Facts{Node: node, Keys: slices.Sorted(maps.Keys(node.Map()))}, !node.IsEmpty()
}
