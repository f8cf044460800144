package duel

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

type node struct{ name, segment string }

// segmentOf returns the topology of a node. The key is the story's own, so that no other story's nodes count.
func (s *stage) segmentOf(n node) map[string]string {
	return map[string]string{"example.com/segment-of-" + s.Namespace: n.segment}
}

// addNode adds a node in the zone, or in a new one if that is empty. With local disks, each node is a segment.
func (s *stage) addNode(zone string) {
	n := node{name: fmt.Sprint(s.Namespace, "-node-", len(s.nodes)), segment: zone}
	if s.backend.reach == oneNode {
		n.segment = n.name
	} else if zone == "" {
		n.segment = fmt.Sprint("zone-", len(s.nodes))
	}
	s.nodes = append(s.nodes, n)
	cluster.Create(s.t, s.Client.CoreV1().Nodes().Create, fixture.Node(n.name, s.segmentOf(n)))
	cluster.Create(s.t, s.Client.StorageV1().CSINodes().Create, fixture.CSINode(n.name, s.Driver.Name(), s.segmentOf(n)))
	s.t.Cleanup(func() { _ = s.deleteNode(context.WithoutCancel(s.t.Context()), n) }) // it may be gone
}

func (s *stage) removeOldestNode() {
	n := s.nodes[s.gone]
	s.gone++
	s.check(s.deleteNode(s.t.Context(), n))
	if s.backend.reach == oneNode { // the controller waits for the node's agent
		s.Driver.Add(memdriver.Rule{Method: "CreateVolume", Hang: true, When: func(call memdriver.Call) bool {
			preferred := call.Create().GetAccessibilityRequirements().GetPreferred()
			return len(preferred) > 0 && slices.Contains(slices.Collect(maps.Values(preferred[0].GetSegments())), n.segment)
		}})
	}
}

func (s *stage) deleteNode(ctx context.Context, n node) error {
	if err := s.Client.CoreV1().Nodes().Delete(ctx, n.name, metav1.DeleteOptions{}); err != nil {
		return err
	}
	return s.Client.StorageV1().CSINodes().Delete(ctx, n.name, metav1.DeleteOptions{})
}

// schedule selects the nodes in turn for claims that have none.
func (s *stage) schedule() {
	if !s.late || time.Now().Before(s.scheduleAt) {
		return
	}
	for _, name := range slices.Sorted(maps.Keys(s.living)) {
		claim := s.seen.current(s.living[name])
		if claim == nil || claim.Spec.VolumeName != "" || claim.Annotations[wellknown.AnnSelectedNode] != "" {
			continue
		}
		n := s.nodes[s.gone+s.turn%(len(s.nodes)-s.gone)]
		claim = claim.DeepCopy()
		claim.Annotations[wellknown.AnnSelectedNode] = n.name
		_, err := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace).Update(s.t.Context(), claim, metav1.UpdateOptions{})
		if apierrors.IsConflict(err) {
			continue
		}
		s.check(err)
		s.note("claim %s is scheduled to %s in %s", name, n.name, n.segment)
		s.turn, s.scheduleAt = s.turn+1, time.Now().Add(spacing/2)
	}
}
