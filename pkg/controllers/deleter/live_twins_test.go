package deleter

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

const twinsOnNode = 50

// addTwinsOnNode adds released PVs with one handle. Their deletions fail until repair is called.
func (w *world) addTwinsOnNode() (repair func()) {
	w.configure = func(s *kit.Setup) { s.Node = &kit.Node{Name: "here"} }
	var repaired atomic.Bool
	w.answer = func(string) error {
		if repaired.Load() {
			return nil
		}
		return errors.New("not now")
	}

	w.add(fixture.Secret("default", "keys", nil))
	for i := range twinsOnNode {
		w.add(inBucket(fmt.Sprint("pv-", i)).Obj())
	}
	return func() { repaired.Store(true) }
}

// dropClaims keeps new PVCs out of the cache. Call it before the caches are filled.
func (w *world) dropClaims() {
	w.client.PrependWatchReactor("persistentvolumeclaims", clienttesting.DefaultWatchReactor(watch.NewFake(), nil))
}

func restoredClaim(name, pvName string) *corev1.PersistentVolumeClaim {
	return fixture.Claim(name).UID("restored").Bound(pvName).Obj()
}

func TestNodeReadsTheDeletedClaimOfATwinOnce(t *testing.T) {
	inWorld(t, func(w *world) {
		repair := w.addTwinsOnNode()
		w.start()

		w.wantCalls(twinsOnNode)
		w.wantRequests(2*twinsOnNode, "get", "persistentvolumeclaims") // Each deletion also reads its own PVC.

		repair()
		w.pass(time.Minute)
		if left := w.controller.Len(); left != 0 {
			w.Errorf("%d PVs are still remembered", left)
		}
	})
}

func TestNodeSeesThatTheClaimOfATwinIsBack(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTwinsOnNode()
		w.start()
		w.wantCalls(twinsOnNode)

		w.add(restoredClaim("pv-0", "pv-0"))
		w.pass(5 * time.Second)
		w.wantCalls(twinsOnNode)
	})
}

func TestNodeReadsTheClaimOfAChangedTwinAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTwinsOnNode()
		w.dropClaims()
		w.start()
		w.wantCalls(twinsOnNode)

		w.add(restoredClaim("other", "pv-0"))
		twin := w.pv("pv-0")
		twin.Spec.ClaimRef.Name = "other"
		w.update(twin)
		w.pass(5 * time.Second)
		w.wantCalls(twinsOnNode)
	})
}

// The cache has no reason to store the PVC of a twin that is known only from a list.
func TestNodeReadsTheClaimOfAnUncachedTwinAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		w.takeover = true
		w.addTwinsOnNode()
		w.add(released("changed").Phase(corev1.VolumeBound).Obj())
		w.fillAndFreeze()
		w.update(inBucket("changed").Obj())
		w.start()
		w.wantCalls(twinsOnNode)

		w.add(restoredClaim("changed", "changed"))
		w.pass(5 * time.Second)
		w.wantCalls(twinsOnNode)
	})
}

func TestNodeDoesNotTakeAnUnreadableClaimForGone(t *testing.T) {
	inWorld(t, func(w *world) {
		w.addTwinsOnNode()
		accept := w.refuse("get", "persistentvolumeclaims", errors.New("no connection"))
		w.fillAndFreeze()
		w.add(restoredClaim("pv-0", "pv-0"))
		w.start()
		w.pass(2 * time.Second)

		accept()
		w.pass(5 * time.Second)
		w.wantCalls(0)
	})
}
