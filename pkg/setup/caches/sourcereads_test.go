package caches

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

type peers []string

func (peers) Ready() bool       { return true }
func (p peers) Nodes() []string { return p }

func (nodeTopologies) Require(context.Context, topology.Request) (*csi.TopologyRequirement, error) {
	return &csi.TopologyRequirement{}, nil
}

// contenders returns eight nodes by their rank for the claim. They are asked one at a time.
func (w *world) contenders(claim *corev1.PersistentVolumeClaim) []*nodedeployment.Ownership {
	var all peers
	for i := range 8 {
		all = append(all, fmt.Sprint("node-", i))
	}
	ranked := make([]*nodedeployment.Ownership, len(all))
	for _, node := range all {
		// With this delay, no node but the first ever gets as far as taking the claim.
		contention, err := nodedeployment.NewContention(nodedeployment.ContentionConfig{
			Base: 1000 * time.Hour, Max: 1000 * time.Hour, Random: func() float64 { return 0 },
		})
		if err != nil {
			w.t.Fatal(err)
		}
		ranked[nodedeployment.OrderOf(claim.UID, node, all).Place] = &nodedeployment.Ownership{
			Reader: w.start(node, true).Reader, Events: events.NewRecorder(&record.FakeRecorder{}, &record.FakeRecorder{}),
			Contention: contention, Peers: all, ImmediateBinding: true,
		}
	}
	return ranked
}

// readsWithin asks a node each second, and returns the times at which it has read a PVC.
func (w *world) readsWithin(d time.Duration, o *nodedeployment.Ownership, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) (reads []time.Duration) {
	for began := time.Now(); time.Since(began) < d; time.Sleep(time.Second) {
		before := w.claims.reads
		if o.Own(w.t.Context(), claim, class); w.claims.reads > before {
			reads = append(reads, time.Since(began))
		}
	}
	return reads
}

func immediateClass() *storagev1.StorageClass {
	c := class("plain").Obj()
	c.VolumeBindingMode = new(storagev1.VolumeBindingImmediate)
	return c
}

// limitedClass has allowedTopologies, so the nodes have no ranks.
func limitedClass() *storagev1.StorageClass {
	c := immediateClass()
	c.AllowedTopologies = class("").Allow("node", "any").Obj().AllowedTopologies
	return c
}

func newClone() *corev1.PersistentVolumeClaim {
	return fixture.Claim("clone").Namespace(namespace).UID("uid").For(ownDriver).FromClaim("source").Obj()
}

func TestNodesReadAMissingSourceByRank(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, clone := newWorld(t, false), newClone()
		for rank, o := range w.contenders(clone) {
			reads := w.readsWithin(8*time.Minute, o, clone, immediateClass())
			step := time.Duration(rank) * 30 * time.Second
			if rank < 2 && reads[0] != 0 || rank >= 2 && (reads[0] != step || reads[1] != 2*step) {
				t.Errorf("the node of rank %d reads after %v", rank, reads)
			}
		}
	})
}

func TestNodesWithoutRanksSpreadTheirReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, clone, limited := newWorld(t, false), newClone(), limitedClass()
		firstReads := map[time.Duration]bool{}
		for _, o := range w.contenders(clone) {
			reads := w.readsWithin(10*time.Minute, o, clone, limited)
			if len(reads) < 2 || len(reads) > 7 || reads[0] < 10*time.Second || reads[0] > 30*time.Second {
				t.Fatalf("%s reads after %v", o.Reader.Node, reads)
			}
			firstReads[reads[0]] = true
		}
		if len(firstReads) < 4 {
			t.Errorf("the first reads come after %v", firstReads)
		}
	})
}

// Putting off the read must not prolong the wait for a node that is down, nor shorten it for a source that comes late.
func TestNodesWithoutRanksWaitOneMinuteForTheSourceNode(t *testing.T) {
	t.Parallel()
	for name, missingFor := range map[string]time.Duration{"the source exists": 0, "the source comes late": 31 * time.Second} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for i := range 8 {
				synctest.Test(t, func(t *testing.T) {
					w, clone, limited := newWorld(t, false), newClone(), limitedClass()
					o := w.contenders(clone)[i]
					w.readsWithin(missingFor, o, clone, limited)
					w.pvs.put(boundPV("source", "down"))
					w.claims.put(boundClaim("source", "down").Obj())

					w.readsWithin(nodedeployment.SourcePriority, o, clone, limited)
					if o.Contention.Has(clone.UID) {
						t.Errorf("%s contends within a minute", o.Reader.Node)
					}
					w.readsWithin(time.Second+3*missingFor, o, clone, limited)
					if !o.Contention.Has(clone.UID) {
						t.Errorf("%s still waits", o.Reader.Node)
					}
				})
			}
		})
	}
}

// If the last node had to wait for its read, the first ones would keep taking the clone and giving it back.
func TestCloneThatWasGivenBackReachesTheLastNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, clone := newWorld(t, false), newClone()
		w.pvs.put(boundPV("source", "full"))
		w.claims.put(boundClaim("source", "full").Obj())
		last := w.contenders(clone)[7]

		last.NoteTaken(clone)
		if reads := w.readsWithin(time.Second, last, clone, immediateClass()); len(reads) > 0 || !last.Contention.Has(clone.UID) {
			t.Errorf("the node reads after %v, and contends: %t", reads, last.Contention.Has(clone.UID))
		}
	})
}
