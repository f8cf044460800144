package caches

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func ofClass(name string) func(*corev1.PersistentVolume) {
	return func(pv *corev1.PersistentVolume) { pv.Spec.StorageClassName = name }
}

func inPhase(phase corev1.PersistentVolumePhase) func(*corev1.PersistentVolume) {
	return func(pv *corev1.PersistentVolume) { pv.Status.Phase = phase }
}

func ofOtherDriver(pv *corev1.PersistentVolume) {
	pv.Spec.CSI.Driver, pv.Annotations[wellknown.AnnProvisionedBy] = otherDriver, otherDriver
}

// In this test and the next, the name of an object says whether node a stores it.
func TestWhichPVsANodeStores(t *testing.T) {
	t.Parallel()
	pvs := []*corev1.PersistentVolume{
		boundPV("dropped-elsewhere", "b"),
		boundPV("dropped-with-a-delay", "b", ofClass("delays")),
		boundPV("dropped-without-a-class", "b", ofClass("")),
		boundPV("dropped-other-driver", "a", ofOtherDriver, inPhase(corev1.VolumeReleased)),
		fixture.PV("dropped-static-nfs").NFS("nas", "/export/team").Obj(),
		boundPV("kept-local", "a"),
		boundPV("kept-without-affinity", ""),
		boundPV("kept-made-here", "b", func(pv *corev1.PersistentVolume) {
			pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-" + ownDriver + "-a"}
		}),
		boundPV("kept-released", "b", inPhase(corev1.VolumeReleased)),
		boundPV("kept-pending", "b", inPhase(corev1.VolumePending)),
		boundPV("kept-terminating", "b", func(pv *corev1.PersistentVolume) { pv.DeletionTimestamp = new(metav1.Unix(1, 0)) }),
		boundPV("kept-needs-finalizer", "b", func(pv *corev1.PersistentVolume) { pv.Finalizers = nil }),
		boundPV("kept-loses-finalizer", "b", func(pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		}),
		boundPV("kept-rebinds", "b", ofClass("rebinds")),
		boundPV("kept-class-missing", "b", ofClass("missing")),
		boundPV("kept-in-tree", "b", func(pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{Cinder: &corev1.CinderPersistentVolumeSource{VolumeID: "1"}}
		}),
	}
	withBothLists(t, func(t *testing.T, w *world) {
		watching := w.start("a", true)
		for _, pv := range pvs {
			w.pvs.put(pv)
		}
		for how, v := range map[string]view{"watch": watching, "list": w.start("a", true)} {
			for _, pv := range pvs {
				if stored := v.Cache.PV(pv.Name) != nil; stored != strings.HasPrefix(pv.Name, "kept") {
					t.Errorf("%s is stored after a %s: %t", pv.Name, how, stored)
				}
			}
		}
	})
}

func TestWhichClaimsANodeStores(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		w.pvs.put(boundPV("dropped-elsewhere", "b", ofClass("rebinds")))
		w.pvs.put(boundPV("kept-named-by-local-pv", "a", inPhase(corev1.VolumeReleased)))
		w.pvs.put(boundPV("available", "a", func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef = nil }))
		v := w.start("a", true)
		pending := func(name, node string) *fixture.ClaimBuilder {
			return fixture.Claim(name).Namespace(namespace).For(ownDriver).SelectedNode(node)
		}

		for _, b := range []*fixture.ClaimBuilder{
			boundClaim("dropped-elsewhere", "b"),
			boundClaim("dropped-other-driver", "").For(otherDriver),
			boundClaim("dropped-restored", "b").FromSnapshot("snapshot"),
			boundClaim("dropped-populated", "b").From("example.com", "Populator", "p"),
			boundClaim("kept-selects-node", "a"),
			boundClaim("kept-terminating", "b").Terminating(),
			boundClaim("kept-marker", "b").Annotation(wellknown.AnnProvisioningInProgress, "{}"),
			boundClaim("kept-finalizer-of-marker", "b").Finalizer(wellknown.FinalizerProvisioningInProgress),
			boundClaim("kept-named-by-local-pv", "b").Bound("another"),
			boundClaim("kept-names-local-pv", "b").Bound("available"),
			pending("kept-other-driver", "b").For(otherDriver),
			pending("kept-asks-for-volume", "b").Volume("any"),
			pending("kept-clone-here", "a").FromClaim("kept-source"),
			boundClaim("kept-source", "b"),
			pending("kept-clone-elsewhere", "b").FromClaim("dropped-source"),
			boundClaim("dropped-source", "b"),
		} {
			claim := b.Obj()
			w.claims.put(claim)
			synctest.Wait()
			if stored := v.Cache.Claim(namespace, claim.Name) != nil; stored != strings.HasPrefix(claim.Name, "kept") {
				t.Errorf("%s is stored: %t", claim.Name, stored)
			}
		}
	})
}

func TestShortNamesKeepThePVsThatCanTakeThem(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		const uid = "abcd0000-0000-0000-0000-000000000000"
		w.settings.VolumeNameUUIDLength = 4
		w.pvs.put(boundPV("pvc-abcd", "b"))
		w.pvs.put(boundPV("pvc-"+uid, "b"))
		v := w.start("a", true)
		if v.ExistingPV(fixture.Claim("new").UID(uid).Obj()) == nil || v.Cache.PV("pvc-"+uid) != nil {
			t.Error("want only the PV with the short name")
		}
	})
}

func TestPVsWaitForClasses(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		w.pvs.put(boundPV("elsewhere", "b"))
		failures := 0
		w.client.PrependWatchReactor("storageclasses", func(clienttesting.Action) (bool, watch.Interface, error) {
			return failures < 3, nil, apierrors.NewServiceUnavailable("later")
		})
		w.client.PrependReactor("list", "storageclasses", func(clienttesting.Action) (bool, runtime.Object, error) {
			failures++
			return failures <= 3, nil, apierrors.NewServiceUnavailable("later")
		})
		if w.start("a", true).Cache.PV("elsewhere") != nil {
			t.Error("the PV was kept, as if its class were missing")
		}
	})
}

func TestLeavingTheCacheIsNoDeletion(t *testing.T) {
	t.Parallel()
	for _, relists := range []bool{false, true} {
		withBothLists(t, func(t *testing.T, w *world) {
			w.pvs.put(boundPV("pv", "b", inPhase(corev1.VolumePending)))
			v := w.start("a", true)
			var seen []string
			if _, err := v.informers.OnPV(func(old, now *corev1.PersistentVolume) {
				phaseOf := func(pv *corev1.PersistentVolume) corev1.PersistentVolumePhase {
					if pv == nil {
						return "none"
					}
					return pv.Status.Phase
				}
				if old != now {
					seen = append(seen, fmt.Sprint(phaseOf(old), " to ", phaseOf(now)))
				}
			}); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()

			for _, phase := range []corev1.PersistentVolumePhase{corev1.VolumeBound, corev1.VolumeBound, corev1.VolumeReleased, corev1.VolumeBound} {
				if relists {
					w.pvs.interrupt(true)
				}
				w.pvs.put(boundPV("pv", "b", inPhase(phase)))
				settle()
				if stored := v.Cache.PV("pv") != nil; stored == (phase == corev1.VolumeBound) {
					t.Errorf("the %s PV is stored: %t", phase, stored)
				}
			}
			w.pvs.delete("pv")
			synctest.Wait()
			want := []string{"none to Pending", "Pending to Bound", "none to Released", "Released to Bound", "Bound to none"}
			if !slices.Equal(seen, want) {
				t.Errorf("with new lists: %t: the handler saw %q, want %q", relists, seen, want)
			}
		})
	}
}

func TestDroppedChangesLetTheCacheCatchUp(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		v := w.start("a", true)
		w.pvs.put(boundPV("elsewhere", "b"))
		v.informers.CatchUp(t.Context())
		synctest.Wait()
		if !v.Cache.CaughtUp(cluster.PVs) {
			t.Error("the cache lacks the version of the dropped PV")
		}
	})
}

func TestWhoReadsTheSourceOfAClone(t *testing.T) {
	t.Parallel()
	withBothLists(t, func(t *testing.T, w *world) {
		w.pvs.put(boundPV("on-a", "a"))
		w.claims.put(boundClaim("on-a", "a").Obj())
		w.claims.put(boundClaim("static", "").Obj())
		w.claims.put(fixture.Claim("pending").Namespace(namespace).Obj())
		a, b := w.start("a", true), w.start("b", true)
		w.pvs.put(boundPV("static", "a")) // Its PVC has been dropped.
		synctest.Wait()

		for _, tc := range []struct {
			view       view
			source     string
			reads      int
			known, far bool
		}{
			{a, "on-a", 0, true, false},
			{a, "static", 0, true, false},
			{b, "on-a", 2, true, true},
			{b, "pending", 0, false, false},
			{b, "missing", 1, false, false},
		} {
			w.claims.reads, w.pvs.reads = 0, 0
			place, err := tc.view.LocateSource(t.Context(), fixture.Claim("clone").Namespace(namespace).FromClaim(tc.source).Obj())
			if reads := w.claims.reads + w.pvs.reads; reads != tc.reads || (err == nil) != tc.known || place.OutOfReach != tc.far {
				t.Errorf("node %s, source %s: %d reads, %+v, %v", tc.view.Node, tc.source, reads, place, err)
			}
		}
	})
}
