package caches

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// ofGroupB gives a PV the label of node b, which hides it from node a.
func ofGroupB(pv *corev1.PersistentVolume) {
	pv.Labels = map[string]string{wellknown.LabelNodeGroup: "f9"}
}

// startSelecting runs the caches of node a with --node-deployment-pv-label-filter, while no class rebinds.
func (w *world) startSelecting(noStandby bool) (view, *nodecache.Scope) {
	w.classes.delete("rebinds")
	w.classes.put(class("foreign").Provisioner(otherDriver).Annotation(wellknown.AnnRebind, "always").Obj())
	scope := nodecache.NewScope(provisioning.Instance{Settings: w.settings, Node: "a", Topology: topologyOf("a")})
	scope.SelectPVs(klog.Logger{}, false)
	return w.startWith("a", cluster.InformersConfig{NoStandby: noStandby}, scope), scope
}

func (w *world) beginToRebind() {
	w.classes.put(class("plain").Annotation(wellknown.AnnRebind, "always").Obj())
}

func TestCacheListsAgainWhenAClassBeginsToRebind(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		var listsFail atomic.Bool
		w.client.PrependReactor("list", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			asksForVersion := action.(clienttesting.ListActionImpl).ListOptions.FieldSelector != ""
			return !asksForVersion && listsFail.Load(), nil, errors.New("no list")
		})
		w.client.PrependWatchReactor("persistentvolumes", func(action clienttesting.Action) (bool, watch.Interface, error) {
			isList := action.(clienttesting.WatchActionImpl).ListOptions.SendInitialEvents != nil
			return isList && listsFail.Load(), nil, errors.New("no list")
		})
		w.pvs.put(boundPV("listed", "b", ofGroupB, inPhase(corev1.VolumeReleased)))
		v, _ := w.startSelecting(true)
		w.pvs.put(boundPV("watched", "b", ofGroupB, inPhase(corev1.VolumeReleased)))

		check := func(when string, wantStored, wantCaughtUp bool) {
			t.Helper()
			settle()
			listed, watched, caughtUp := v.Cache.PV("listed") != nil, v.Cache.PV("watched") != nil, v.Cache.CaughtUp(cluster.PVs)
			if listed != wantStored || watched != wantStored || caughtUp != wantCaughtUp {
				t.Errorf("%s: the PVs of node b are stored: %t and %t, want %t; caught up: %t, want %t",
					when, listed, watched, wantStored, caughtUp, wantCaughtUp)
			}
		}
		check("behind the selector", false, true)

		// The class counts as soon as the cache has it, even if the list is slow to come.
		listsFail.Store(true)
		w.beginToRebind()
		check("before the list", false, false)
		listsFail.Store(false)
		check("after the list", true, true)

		w.classes.put(class("plain").Obj())
		w.pvs.interrupt(true)
		check("when the class has stopped rebinding", true, true)
	})
}

func TestSharedListHasTheSelector(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		v, scope := w.startSelecting(false)
		w.client.ClearActions()
		if _, err := v.CurrentSharing(t.Context(), v.VolumeOf(boundPV("data", "a"))); err != nil {
			t.Fatal(err)
		}
		if got := w.client.Actions()[0].(clienttesting.ListActionImpl).ListOptions.LabelSelector; got == "" || got != scope.PVSelector() {
			t.Errorf("the list has the selector %q", got)
		}
	})
}

// The list of a takeover may still be in memory when the selector is dropped, hours later.
func TestSharedListIsNotReusedWithoutTheSelector(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		v, _ := w.startSelecting(false)
		claim := boundClaim("data", "a").Obj()
		namesakes := func() []string {
			names, err := v.NamesakeNames(t.Context(), claim)
			if err != nil {
				t.Fatal(err)
			}
			return names
		}
		namesakes()

		w.pvs.put(boundPV("data", "b", ofGroupB, inPhase(corev1.VolumeReleased)))
		synctest.Wait()
		w.client.PrependReactor("list", "persistentvolumes", func(action clienttesting.Action) (bool, runtime.Object, error) {
			asksForVersion := action.(clienttesting.ListActionImpl).ListOptions.FieldSelector != ""
			return asksForVersion, nil, errors.New("this keeps the cache from listing again")
		})
		w.beginToRebind()
		synctest.Wait()
		if names := namesakes(); !slices.Contains(names, "data") || v.Cache.PV("data") != nil {
			t.Errorf("the earlier volumes are %q, want data from a new list and not from the cache", names)
		}
	})
}

func TestLeavingTheSelectorIsNoDeletion(t *testing.T) {
	t.Parallel()
	terminating := func(pv *corev1.PersistentVolume) { pv.DeletionTimestamp = new(metav1.Unix(1, 0)) }
	released := inPhase(corev1.VolumeReleased)
	for name, tc := range map[string]struct {
		pv *corev1.PersistentVolume
		// isDeleted deletes the PV, which otherwise gets the label of node b.
		isDeleted, wantStored, wantSelector bool
	}{
		"a local PV is labeled":              {pv: boundPV("pv", "a"), wantStored: true},
		"a Terminating PV in use is labeled": {pv: boundPV("pv", "a", terminating), wantStored: true},
		"a PV of another node is labeled":    {pv: boundPV("pv", "b", released), wantSelector: true},
		"a local PV is deleted":              {pv: boundPV("pv", "a", released, terminating), isDeleted: true, wantSelector: true},
		"a local PV is removed by force":     {pv: boundPV("pv", "a"), isDeleted: true},
	} {
		for how, isMissed := range map[string]bool{"watched": false, "missed": true} {
			t.Run(name+"/"+how, func(t *testing.T) {
				t.Parallel()
				withBothLists(t, func(t *testing.T, w *world) {
					w.pvs.put(tc.pv)
					v, scope := w.startSelecting(true)
					var sawDeletion atomic.Bool
					if _, err := v.informers.OnPV(func(_, now *corev1.PersistentVolume) { sawDeletion.CompareAndSwap(false, now == nil) }); err != nil {
						t.Fatal(err)
					}
					settle()

					if isMissed {
						w.pvs.interrupt(true)
					}
					if labeled := tc.pv.DeepCopy(); tc.isDeleted {
						w.pvs.delete("pv")
					} else {
						ofGroupB(labeled)
						w.pvs.put(labeled)
					}
					settle()

					isStored, hasSelector := v.Cache.PV("pv") != nil, scope.PVSelector() != ""
					if isStored != tc.wantStored || sawDeletion.Load() == tc.wantStored || hasSelector != tc.wantSelector {
						t.Errorf("stored: %t, deleted: %t, selector: %t", isStored, sawDeletion.Load(), hasSelector)
					}
					if !v.Cache.CaughtUp(cluster.PVs) {
						t.Error("the cache never catches up")
					}
				})
			})
		}
	}
}
