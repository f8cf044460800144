package nodesweep

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/metadata"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// minMisses is how many sweeps in a row must find a Node missing before the objects that its
// sidecar left behind are deleted. One is not enough, because the Node may come back.
const minMisses = 2

// Object is an object that belongs to a node.
type Object struct {
	// Node is what Sweeper.NodeLabel returns for the object's node.
	Node string
	// Key identifies the counter of the sweeps that have found the node missing. Objects with the same
	// key are deleted in the same sweep.
	Key    string
	Delete func(context.Context) error
}

// Sweeper periodically deletes the objects of one kind whose Node no longer exists. All exported
// fields are required. It is not safe for concurrent use.
type Sweeper struct {
	// Kind names the objects in the log, in the plural.
	Kind string
	// Component is the label in the metric of panics.
	Component string
	// Interval is the pause between two sweeps.
	Interval time.Duration
	// Nodes lists the nodes.
	Nodes metadata.Interface
	// NodeLabel returns the label value by which objects refer to the node with that name.
	NodeLabel func(name string) string

	// misses counts, for each Object.Key, the consecutive sweeps that didn't find the node.
	misses map[string]int
}

// Run calls sweep periodically until stop ends. sweep must list the objects and pass them to Sweep.
// Run discards the misses of an earlier Run, because the nodes may have been back in between.
func (s *Sweeper) Run(stop, work context.Context, sweep func(stop, work context.Context) error) {
	s.Reset()
	failureMessage := "Cannot delete the " + s.Kind + " of nodes that no longer exist, trying again"
	wait.UntilWithContext(stop, func(context.Context) {
		err := loop.Guard(work, s.Component, func() error { return sweep(stop, work) })
		if err != nil && stop.Err() == nil {
			klog.FromContext(work).Error(err, failureMessage, "after", s.Interval)
		}
	}, s.Interval)
}

// Reset forgets all misses.
func (s *Sweeper) Reset() { s.misses = nil }

// Sweep deletes the objects whose node has been missing in minMisses sweeps in a row. It deletes
// nothing if the nodes can't be listed. After stop ends, a deletion in progress may continue until
// work ends.
func (s *Sweeper) Sweep(stop, work context.Context, objects []Object) error {
	exists, err := s.listNodes(stop)
	if err != nil {
		return fmt.Errorf("list nodes: %w", err)
	}

	misses := map[string]int{}
	var failures loop.Failures
	for _, object := range objects {
		if exists[object.Node] {
			continue
		}
		misses[object.Key] = s.misses[object.Key] + 1
		if misses[object.Key] >= minMisses && stop.Err() == nil {
			// Recover from panics per object, so that one object can't end every sweep early.
			failures.Add(loop.Guard(work, s.Component, func() error { return object.Delete(work) }))
		}
	}
	s.misses = misses
	return failures.Err()
}

// listNodes returns the NodeLabel of each node.
func (s *Sweeper) listNodes(ctx context.Context) (map[string]bool, error) {
	resource := corev1.SchemeGroupVersion.WithResource("nodes")
	nodes, err := s.Nodes.Resource(resource).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
	if err != nil {
		return nil, err
	}
	// An empty list would delete all objects, and a fault is more likely than a cluster without nodes.
	if len(nodes.Items) == 0 {
		return nil, errors.New("the list is empty")
	}

	exists := make(map[string]bool, len(nodes.Items))
	for i := range nodes.Items {
		exists[s.NodeLabel(nodes.Items[i].Name)] = true
	}
	return exists, nil
}
