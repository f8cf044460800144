package segments

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/metadata"

	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// The index keeps only those labels of Nodes that are topology keys of the driver. This file reads more
// when the allowedTopologies of a StorageClass or the node affinity of a clone's source name them.

const (
	// labelsTimeout bounds the wait of one request for labels.
	labelsTimeout = 10 * time.Second
	// ownLabelsMaxAge is how long the labels of an ownNode are used before they are read again.
	ownLabelsMaxAge = 30 * time.Second
)

// ownNode is the only node of an index with --node-deployment. Its Node isn't watched, and is read
// only if labels are needed that segment lacks.
type ownNode struct {
	name    string
	segment topology.Segment
	// client reads the Node. If it is nil, only the labels in segment are known.
	client metadata.Interface

	// mu guards readAt. It is held during the request, so that concurrent claims share one.
	mu     sync.Mutex
	readAt time.Time
}

// ReadLabelsWith lets an index from NewFixed read its Node when a request needs labels beyond the
// driver's topology. It must be called before the index is used, and returns the index.
func (x *Index) ReadLabelsWith(client metadata.Interface) *Index {
	x.own.client = client
	return x
}

// Reaches reports whether the node can reach a volume with that affinity, or fails if it cannot tell.
func (x *Index) Reaches(ctx context.Context, node string, affinity *corev1.VolumeNodeAffinity) (bool, error) {
	m, err := x.labeledMember(ctx, node, topology.AffinityKeys(affinity))
	if err == nil && !m.NodeExists {
		err = fmt.Errorf("read node %q: %w", node, topology.ErrNodeGone)
	}
	return err == nil && m.Reaches(node, affinity), err
}

// labeledMember returns what is known about a node, including its labels with these keys.
func (x *Index) labeledMember(ctx context.Context, node string, keys []string) (topology.Member, error) {
	if err := x.needLabels(ctx, keys); err != nil {
		return topology.Member{}, err
	}
	return x.member(ctx, node)
}

// needLabels returns when the table has the labels with these keys. They are kept from then on.
func (x *Index) needLabels(ctx context.Context, keys []string) error {
	ctx, cancel := context.WithTimeout(ctx, labelsTimeout)
	defer cancel()
	read := x.awaitLabels
	if x.own != nil {
		read = x.readOwnLabels
	}
	if err := read(ctx, keys); err != nil {
		return fmt.Errorf("%w with the keys %v: %w", topology.ErrLabelsUnread, keys, err)
	}
	return nil
}

// awaitLabels adds the keys to the watch of Nodes, and waits for its list.
func (x *Index) awaitLabels(ctx context.Context, keys []string) error {
	for {
		x.mu.Lock()
		complete := hasAll(x.read, keys)
		listed := x.listed
		if !complete && !hasAll(x.wanted, keys) {
			x.wanted = withKeys(x.wanted, keys)
			x.listAgain()
		}
		x.mu.Unlock()

		if complete {
			return nil
		}
		select {
		case <-listed:
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), x.LastError())
		}
	}
}

// readOwnLabels gets the Node, unless the driver's topology has the keys or its labels are recent.
func (x *Index) readOwnLabels(ctx context.Context, keys []string) error {
	own := x.own
	if _, ofDriver := own.segment.Project(keys); ofDriver || own.client == nil {
		return nil
	}
	own.mu.Lock()
	defer own.mu.Unlock()
	if time.Since(own.readAt) < ownLabelsMaxAge {
		return nil
	}
	node, err := own.client.Resource(nodesResource).Get(ctx, own.name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	own.readAt = time.Now()

	labels := own.segment.Map()
	for key, value := range node.Labels {
		if _, ofDriver := labels[key]; !ofDriver {
			labels[key] = value
		}
	}
	x.change(func() { //nolint:contextcheck // The handlers take no context.
		x.table.setNode(own.name, true, topology.SegmentOf(labels))
	})
	return nil
}

// nodeLabels returns the distinct sets of labels of the driver's nodes.
func (x *Index) nodeLabels() []topology.Segment {
	x.mu.Lock()
	defer x.mu.Unlock()
	found := map[topology.Segment]bool{}
	for _, node := range x.table.nodes {
		if node.nodeExists && node.registered {
			found[node.labels] = true
		}
	}
	return slices.Collect(maps.Keys(found))
}
