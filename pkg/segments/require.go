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
func (x *Index) Require(ctx context.Context, r topology.Request) (*csi.TopologyRequirement, error) {
	var selected topology.Member
	var err error
	if r.SelectedNode != "" {
		selected, err = x.member(ctx, r.SelectedNode)
		// The allowedTopologies of the class may name labels that the index doesn't keep yet.
		if keys := r.LabelKeys(selected.Keys); err == nil && len(keys) > 0 && (len(selected.Keys) > 0 || r.Hint != nil) {
			selected, err = x.labeledMember(ctx, r.SelectedNode, keys)
		}
	} else if r.Near != nil {
		err = x.needLabels(ctx, topology.AffinityKeys(r.Near))
	}
	if err != nil {
		return nil, err
	}
	return x.require(r, selected)
}

// CanRequire reports whether Require succeeds with what the caches have. It sends no request.
func (x *Index) CanRequire(r topology.Request) bool {
	x.mu.Lock()
	selected := x.table.nodes[r.SelectedNode].member()
	x.mu.Unlock()
	_, err := x.require(r, selected)
	return err == nil
}

func (x *Index) require(r topology.Request, selected topology.Member) (*csi.TopologyRequirement, error) {
	facts, err := x.facts(r, selected)
	if err != nil {
		return nil, err
	}
	facts.Expansions = &x.expansions
	if r.Near != nil {
		facts.NodeLabels = x.nodeLabels
	}
	return topology.Require(r, facts)
}

// facts gathers what topology.Require needs to know about the selected node and the cluster.
func (x *Index) facts(r topology.Request, selected topology.Member) (topology.Facts, error) {
	if r.SelectedNode == "" {
		if !r.NeedsTerms() {
			return topology.Facts{}, nil
		}
		x.mu.Lock()
		defer x.mu.Unlock()
		return x.withTerms(topology.Facts{Keys: x.table.registeredKeys(), Keyless: x.table.keyless()}, x.table.allTerms)
	}
	if selected.Keyless() && r.Hint == nil {
		return topology.Facts{Keyless: true}, nil
	}

	var err error
	facts := topology.Facts{Keys: selected.Keys}
	if facts.Node, err = selected.Select(r.SelectedNode); err != nil {
		hinted, ok := x.hinted(selected, r.Hint)
		if !ok {
			return topology.Facts{}, err
		}
		facts = hinted
	} else if len(r.LabelKeys(selected.Keys)) > 0 { // A hint was already checked when it was recorded.
		if err := selected.CheckAllowed(r.SelectedNode, r.AllowedTopologies); err != nil {
			return topology.Facts{}, err
		}
	}
	facts.Admitted = len(r.LabelKeys(facts.Keys)) > 0
	if !r.NeedsTerms() {
		return facts, nil
	}

	x.mu.Lock()
	defer x.mu.Unlock()
	return x.withTerms(facts, func() *topology.Terms {
		if facts.Admitted {
			return x.table.admittedTerms(facts.Keys, r.AllowedTopologies)
		}
		return x.table.termsOf(facts.Keys)
	})
}

// withTerms adds the segments of the cluster to facts. It fails until the labels for facts.Keys
// have been read. The caller must hold mu.
func (x *Index) withTerms(facts topology.Facts, terms func() *topology.Terms) (topology.Facts, error) {
	switch {
	case x.read == nil || !x.csiNodesSynced:
		return facts, errNotSynced
	case !hasAll(x.read, facts.Keys):
		return facts, fmt.Errorf("the labels of the nodes for the topology keys [%s] are being read",
			strings.Join(facts.Keys, " "))
	}
	facts.Terms = terms()
	return facts, nil
}

// member returns the selected node from the caches, or from the API server if the caches are incomplete.
func (x *Index) member(ctx context.Context, node string) (topology.Member, error) {
	x.mu.Lock()
	m := x.table.nodes[node].member()
	synced := x.read != nil && x.csiNodesSynced
	complete := m.NodeExists && m.CSINodeExists && hasAll(x.read, m.Keys)
	x.mu.Unlock()
	switch {
	case !synced:
		return m, errNotSynced
	case complete, x.cfg.Client == nil: // An index from NewFixed has no client.
		return m, nil
	}

	// Many claims may wait for a node that is gone, so concurrent calls share one read. Without the
	// guard, singleflight would repeat a panic in each of them.
	live, err, _ := x.reads.Do(node, func() (any, error) {
		err := loop.Guard(ctx, component, func() (err error) {
			m, err = x.Live(ctx, node)
			return err
		})
		return m, err
	})
	if ctx.Err() != nil {
		return m, fmt.Errorf("read node %q: %w", node, context.Cause(ctx))
	}
	return live.(topology.Member), err //nolint:forcetypeassert // The function above returns this type.
}

// hinted derives the facts about a node that is gone or unusable from a hint, which is the segment
// that an earlier request for the claim preferred. Users can write the object that the hint comes
// from, so only the driver's topology keys count, and all keys of the CSINode must be there.
func (x *Index) hinted(m topology.Member, hint map[string]string) (topology.Facts, bool) {
	x.mu.Lock()
	watched := x.watched
	x.mu.Unlock()
	node := topology.Restrict(hint, func(key string) bool { return watched[key] || slices.Contains(m.Keys, key) })
	if len(m.Keys) > 0 {
		node, _ = node.Project(m.Keys)
	}
	return topology.Facts{Node: node, Keys: slices.Sorted(maps.Keys(node.Map()))}, !node.IsEmpty()
}
