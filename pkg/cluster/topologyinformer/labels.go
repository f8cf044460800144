package topologyinformer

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

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// At first, the index keeps only those labels of Nodes that are topology keys of the driver. But the
// allowedTopologies of a StorageClass, or the node affinity of a clone's source, can name any label.
// This file loads those extra labels when a request needs them.

const (
	// labelsTimeout limits how long one request waits for extra labels.
	labelsTimeout = 10 * time.Second
	// ownLabelsMaxAge is how long the labels of an ownNode are used before they are read again.
	ownLabelsMaxAge = 30 * time.Second
)

// ownNode is the node that the sidecar runs on with --node-deployment. The index doesn't watch this
// Node. It reads the Node only when a request needs a label that isn't in the driver's topology.
type ownNode struct {
	name string
	// segment is the topology that the driver reported for the node.
	segment topology.Segment
	// client reads the Node. If it is nil, only the labels in segment are known.
	client metadata.Interface

	// mu guards readAt. It is held while the Node is read, so that concurrent callers share one read.
	mu     sync.Mutex
	readAt time.Time
}

// ReadLabelsWith lets an index from NewFixed read its Node when a request needs labels beyond the
// driver's topology. It must be called before the index is used, and returns the index.
func (x *Index) ReadLabelsWith(client metadata.Interface) *Index {
	x.own.client = client
	return x
}

// Reaches reports whether the node can access a volume with the given node affinity. It returns an
// error if the node doesn't exist, or if its labels can't be read.
func (x *Index) Reaches(ctx context.Context, node string, affinity *corev1.VolumeNodeAffinity) (bool, error) {
	member, err := x.readMemberWithLabels(ctx, node, topology.AffinityKeys(affinity))
	if err == nil && !member.NodeExists {
		err = fmt.Errorf("read node %q: %w", node, topology.ErrNodeGone)
	}
	return err == nil && member.Reaches(node, affinity), err
}

// readMemberWithLabels returns what is known about a node, including its labels with these keys.
func (x *Index) readMemberWithLabels(ctx context.Context, node string, keys []string) (topology.Member, error) {
	if err := x.loadLabels(ctx, keys); err != nil {
		return topology.Member{}, err
	}
	return x.readMember(ctx, node)
}

// loadLabels blocks until the index has the Nodes' labels with these keys, for at most labelsTimeout.
func (x *Index) loadLabels(ctx context.Context, keys []string) error {
	ctx, cancel := context.WithTimeout(ctx, labelsTimeout)
	defer cancel()

	load := x.awaitLabels
	if x.own != nil {
		load = x.readOwnLabels
	}
	if err := load(ctx, keys); err != nil {
		return fmt.Errorf("%w with the keys %v: %w", topology.ErrLabelsUnread, keys, err)
	}
	return nil
}

// awaitLabels makes the watch of Nodes keep the labels with these keys from now on. It then waits
// until a complete list of Nodes has included those labels.
func (x *Index) awaitLabels(ctx context.Context, keys []string) error {
	for {
		x.mu.Lock()
		isListed := hasAll(x.listedKeys, keys)
		// Each list closes and replaces this channel. Taking it under the same lock as the check above
		// ensures that no list is missed.
		nextListDone := x.nextListDone
		if !isListed && !hasAll(x.extraKeys, keys) {
			x.extraKeys = withKeys(x.extraKeys, keys)
			x.requestRelist()
		}
		x.mu.Unlock()

		if isListed {
			return nil
		}
		select {
		case <-nextListDone: // This list may have begun before the keys were added, so check again.
		case <-ctx.Done():
			return errors.Join(context.Cause(ctx), x.LastError())
		}
	}
}

// readOwnLabels reads the sidecar's own Node and stores its labels in the index. It does nothing if
// the driver's topology has all the keys, if there is no client, or if the last read is recent.
func (x *Index) readOwnLabels(ctx context.Context, keys []string) error {
	own := x.own
	if _, hasAllKeys := own.segment.Project(keys); hasAllKeys || own.client == nil {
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

	// If the driver's topology and the Node have the same key, the driver's value wins.
	labels := own.segment.Map()
	for key, value := range node.Labels {
		if _, isDriverKey := labels[key]; !isDriverKey {
			labels[key] = value
		}
	}
	x.change(func() { //nolint:contextcheck // The handlers take no context.
		x.table.setNode(own.name, topology.SegmentOf(labels))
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
