package deleter

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

// cover is what a PV has of the shield and the proof.
type cover struct{ shield, proof bool }

var (
	uncovered  = cover{}
	onlyShield = cover{shield: true}
	onlyProof  = cover{proof: true}
	proven     = cover{shield: true, proof: true}
)

func (w *world) wantCover(name string, want cover) {
	w.Helper()
	pv := w.pv(name)
	if pv == nil {
		w.Fatalf("%s is gone", name)
	}
	if got := (cover{shield.Has(pv), shield.HasProof(pv)}); got != want {
		w.Errorf("%s has %+v, want %+v: %v", name, got, want, pv.Annotations)
	}
}

// change edits the stored PV, and lets a second pass.
func (w *world) change(name string, edit func(*corev1.PersistentVolume)) {
	w.Helper()
	pv := w.pv(name)
	edit(pv)
	w.update(pv)
	w.pass(time.Second)
}

// startAndRelease releases the volume "pv" of class "c", which has a delay of a day, while the sidecar runs.
// From then on, a DeleteVolume call fails the test if that PV has the shield or the proof.
func (w *world) startAndRelease() {
	w.Helper()
	answer := w.answer
	w.answer = func(handle string) error {
		if pv := w.pv("pv"); pv != nil && handle == pv.Spec.CSI.VolumeHandle {
			w.wantCover("pv", uncovered)
		}
		if answer == nil {
			return nil
		}
		return answer(handle)
	}
	w.add(delayingClass("24h"), withOwnDelay("24h").Phase(corev1.VolumeBound).Obj())
	w.start()
	w.change("pv", releaseNow)
}

func (w *world) setDelay(value string) {
	w.Helper()
	w.check(w.client.Tracker().Update(classResource, delayingClass(value), ""))
	w.pass(time.Second)
}

// onPatch lets react answer the patches of PVs that contain the text, if it returns an error.
func (w *world) onPatch(text string, react func() error) {
	w.client.PrependReactor("patch", "persistentvolumes", func(a clienttesting.Action) (bool, runtime.Object, error) {
		if !strings.Contains(string(a.(clienttesting.PatchAction).GetPatch()), text) {
			return false, nil, nil
		}
		err := react()
		return err != nil, nil, err
	})
}

func setPolicy(policy corev1.PersistentVolumeReclaimPolicy) func(*corev1.PersistentVolume) {
	return func(pv *corev1.PersistentVolume) { pv.Spec.PersistentVolumeReclaimPolicy = policy }
}

func TestShieldCostsOnePatch(t *testing.T) {
	inWorld(t, func(w *world) {
		w.startAndRelease()
		w.wantCover("pv", proven)
		w.wantRequests(1, "patch", "persistentvolumes")
		w.wantEvents(1, "Delete delay")
		w.wantEvents(0, "external-provisioner")

		w.pass(day + time.Minute)
		w.wantCalls(1)
		w.wantPV("pv", false)
		w.wantRequests(3, "patch", "persistentvolumes") // The others are the mark, and the removal of the finalizer.
	})
}

func TestNoShieldWithoutADelay(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answer = func(string) error { return errors.New("not now") }
		w.add(released("pv").Phase(corev1.VolumeBound).Obj())
		w.start()
		w.change("pv", releaseNow)
		w.wantRequests(0, "patch", "persistentvolumes")
	})
}

func TestWhichVolumesGetTheProof(t *testing.T) {
	t.Parallel()
	own := func() *corev1.PersistentVolume { return inSubDir(provisioned(uuidA), "k8s/"+pvA) }
	bound := func() *fixture.PVBuilder { return provisioned(uuidB).Phase(corev1.VolumeBound) }
	static := func() *fixture.PVBuilder { return byHand("static").Policy(reclaim) }
	for name, tc := range map[string]struct {
		volume, other *corev1.PersistentVolume
		want          cover
	}{
		"a disk":                   {provisioned(uuidA).Obj(), bound().Obj(), proven},
		"a static disk":            {static().Obj(), nil, proven},
		"an invalid delay":         {provisioned(uuidA).Annotation(wellknown.AnnDeleteDelay, "72").Obj(), nil, proven},
		"its own directory":        {own(), inSubDir(bound(), "k8s/"+pvB), proven},
		"nfs mounts the share":     {own(), staticNFS("look").NFS("nas", "/export").Obj(), proven},
		"CSI mounts the parent":    {own(), inSubDir(byHand("look"), "k8s"), proven},
		"the parent is left alone": {own(), inSubDir(bound(), "k8s", "onDelete", "retain"), proven},

		"a shared handle":          {provisioned(uuidA).Handle("h").Obj(), bound().Handle("h").Obj(), onlyShield},
		"a shared directory":       {own(), inSubDir(static(), "k8s/"+pvA), onlyShield},
		"a reused directory":       {inSubDir(provisioned(uuidA), "team"), nil, onlyShield},
		"named after its PVC":      {provisioned(uuidA).Handle("default-claim-" + uuidA).Obj(), nil, onlyShield},
		"a hand-written path":      {withAttributes(static(), "rootPath", "/volumes/a"), nil, onlyShield},
		"inside another volume":    {own(), inSubDir(bound(), "k8s"), onlyShield},
		"inside a retained volume": {own(), inSubDir(bound().Policy(retain), "k8s"), onlyShield},
		"inside a whole export":    {own(), inSubDir(static(), "/"), onlyShield},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = delayOfADay
				tc.volume.Status.Phase = corev1.VolumeBound
				w.add(tc.volume)
				if tc.other != nil {
					w.add(tc.other)
				}
				w.start()
				w.change(tc.volume.Name, releaseNow)
				w.wantCover(tc.volume.Name, tc.want)
			})
		})
	}
}

func TestNoProofUnlessTheDelayHeldAtAReleaseThatWasSeen(t *testing.T) {
	t.Parallel()
	inUse := func() *fixture.PVBuilder { return released("pv").Class("c").Phase(corev1.VolumeBound) }
	for name, release := range map[string]func(*world){
		"released before the start, with an old proof": func(w *world) {
			w.add(delayingClass("24h"), releasedAgo(released("pv").Class("c").Annotation(wellknown.AnnIntact, "uid-pv/claim-pv"), time.Hour))
			w.start()
		},
		"released before a takeover": func(w *world) {
			w.takeover = true
			w.add(delayingClass("24h"), inUse().Obj())
			w.start()
			w.update(releasedAgo(released("pv").Class("c"), time.Minute))
		},
		"never bound": func(w *world) {
			w.add(delayingClass("24h"), inUse().Phase(corev1.VolumePending).Obj())
			w.start()
			w.change("pv", releaseNow)
		},
		"released from a PVC that wasn't seen": func(w *world) {
			w.add(delayingClass("24h"), inUse().Obj())
			w.start()
			w.update(releasedAgo(inUse().Phase(corev1.VolumeReleased).BoundTo(fixture.Claim("pv").UID("next").Obj()), 0))
		},
		"a later delay": func(w *world) {
			w.recorded.Store(true) // This keeps the deletion from beginning.
			w.add(delayingClass("0"), inUse().Obj())
			w.start()
			w.change("pv", releaseNow)
			w.setDelay("24h")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				release(w)
				w.pass(time.Second)
				w.wantCover("pv", onlyShield)
			})
		})
	}
}

func TestShieldLastsWhileTheVolumeCouldBeDeleted(t *testing.T) {
	t.Parallel()
	reserve := func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "" }
	for name, tc := range map[string]struct {
		change func(*world)
		want   cover
	}{
		"a longer delay": {func(w *world) { w.setDelay("48h") }, proven},
		"another wait":   {func(w *world) { w.recorded.Store(true); w.setDelay("1s") }, proven},
		"reserved":       {func(w *world) { w.change("pv", reserve) }, onlyShield},
		"available": {func(w *world) {
			w.change("pv", reserve)
			w.change("pv", func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeAvailable })
		}, uncovered},
		"removed by hand": {func(w *world) {
			w.change("pv", func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnProvisionedBy] = driverName })
		}, onlyShield},
		"Retain": {func(w *world) { w.change("pv", setPolicy(retain)) }, onlyProof},
		"Retain, and Delete again": {func(w *world) {
			w.change("pv", setPolicy(retain))
			w.change("pv", setPolicy(reclaim))
		}, onlyShield},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.startAndRelease()
				tc.change(w)
				w.pass(time.Minute)
				w.wantCover("pv", tc.want)
				w.wantCalls(0)
			})
		})
	}
}

func TestNewDelayAfterAFailedDeletion(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(*world){
		"with patch":       func(*world) {},
		"only with update": func(w *world) { w.deny("patch") },
		"the first shield is refused": func(w *world) {
			w.onPatch(wellknown.ShieldPrefix, func() error {
				if len(w.called()) == 0 {
					return errPolicy
				}
				return nil
			})
		},
		"the mark is refused": func(w *world) {
			w.onPatch(wellknown.AnnDeletionBegun, func() error { return errPolicy })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				var isRepaired atomic.Bool
				w.answer = func(string) error {
					if isRepaired.Load() {
						return nil
					}
					return errors.New("not now")
				}
				prepare(w)
				w.startAndRelease()
				w.pass(day + time.Minute)
				w.setDelay("48h")
				w.wantCover("pv", onlyShield)

				failed := len(w.called())
				isRepaired.Store(true)
				w.pass(day)
				w.wantCalls(failed + 1)
				w.wantPV("pv", false)
			})
		})
	}
}

func TestRefusedShieldLeavesTheDelayInForce(t *testing.T) {
	inWorld(t, func(w *world) {
		var isAllowed atomic.Bool
		w.onPatch(wellknown.ShieldPrefix, func() error {
			if isAllowed.Load() {
				return nil
			}
			return errPolicy
		})
		w.configure = delayOfADay
		w.add(releasedAgo(byHand("pv").Policy(reclaim).Phase(corev1.VolumeReleased), 0))
		w.start()
		w.pass(time.Minute)
		w.wantCopy(day.String())
		if finalizers := w.pv("pv").Finalizers; len(finalizers) != 1 {
			w.Errorf("the finalizers are %v", finalizers)
		}
		w.wantEvents(1, "Delete delay")
		w.wantEvents(1, "external-provisioner would erase the volume", "a policy allows no new annotations")

		isAllowed.Store(true)
		w.pass(5 * time.Minute)
		w.wantCover("pv", onlyShield)
	})
}

func TestEventSaysThatAWebhookHasRemovedTheShield(t *testing.T) {
	inWorld(t, func(w *world) {
		w.client.PrependReactor("patch", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			return true, w.pv("pv"), nil
		})
		w.startAndRelease()
		w.pass(time.Minute)
		w.wantEvents(1, "Delete delay")
		w.wantEvents(1, "external-provisioner would erase the volume", "has undone the change")
	})
}

// The handler that decides on the proof holds up the events of all other PVs.
func TestReleaseOfManyTwinsDoesNotSearchForEach(t *testing.T) {
	inWorld(t, func(w *world) {
		const twins = 200
		var searches atomic.Int32
		w.configure = func(s *kit.Setup) { delayOfADay(s); s.Cache = searchCounter{s.Cache, &searches} }
		for i := range twins {
			w.add(released(fmt.Sprint("pv-", i)).Handle("bucket").Phase(corev1.VolumeBound).Obj())
		}
		w.start()
		for i := range twins {
			pv := w.pv(fmt.Sprint("pv-", i))
			releaseNow(pv)
			w.update(pv)
			w.wantCover(pv.Name, onlyShield)
		}
		if got := searches.Load(); got > twins/10 {
			w.Errorf("%d releases took %d searches for their handle", twins, got)
		}
	})
}

type searchCounter struct {
	lookup.Cache
	searches *atomic.Int32
}

func (c searchCounter) PVsByHandle(handle string) []*corev1.PersistentVolume {
	c.searches.Add(1)
	return c.Cache.PVsByHandle(handle)
}

func TestNoDeletionWhileTheShieldStays(t *testing.T) {
	t.Parallel()
	for cause, prepare := range map[string]func(*world){
		"an RBAC permission is missing": func(w *world) { w.deny("patch", "update") },
		"has undone the change": func(w *world) {
			w.client.PrependReactor("patch", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
				return true, w.pv("pv"), nil
			})
		},
	} {
		t.Run(cause, func(t *testing.T) {
			inWorld(t, func(w *world) {
				prepare(w)
				pv := releasedAgo(withOwnDelay("24h"), 2*day)
				w.add(shield.Add(pv).AppliedTo(pv))
				w.start()
				w.pass(time.Minute)
				w.wantCalls(0)
				if len(w.eventsWith("Warning", "remove the prefix", cause)) == 0 {
					w.Errorf("no Warning names the cause: %q", w.events)
				}
			})
		})
	}
}

// slowShields is a client whose patches take a minute if they add a shield. A reactor would hold up all requests.
type (
	slowShields     struct{ kubernetes.Interface }
	slowShieldsCore struct{ typedcorev1.CoreV1Interface }
	slowShieldsPVs  struct {
		typedcorev1.PersistentVolumeInterface
	}
)

func (c slowShields) CoreV1() typedcorev1.CoreV1Interface {
	return slowShieldsCore{c.Interface.CoreV1()}
}

func (c slowShieldsCore) PersistentVolumes() typedcorev1.PersistentVolumeInterface {
	return slowShieldsPVs{c.CoreV1Interface.PersistentVolumes()}
}

func (c slowShieldsPVs) Patch(
	ctx context.Context, name string, kind types.PatchType, body []byte, options metav1.PatchOptions, subresources ...string,
) (*corev1.PersistentVolume, error) {
	if strings.Contains(string(body), wellknown.ShieldPrefix) {
		time.Sleep(time.Minute)
	}
	return c.PersistentVolumeInterface.Patch(ctx, name, kind, body, options, subresources...)
}

// Without the mark, nothing makes a slow patch fail that adds the shield after the delay has ended.
func TestDeletionWaitsForAShieldOnItsWay(t *testing.T) {
	inWorld(t, func(w *world) {
		w.onPatch(wellknown.AnnDeletionBegun, func() error { return errPolicy })
		w.configure = func(s *kit.Setup) { s.Client = slowShields{w.client} }
		w.answer = func(string) error { return errors.New("not now") }
		w.startAndRelease()
		w.setDelay("1s")
		w.wantCalls(0)
		w.pass(2 * time.Minute)
		w.wantCover("pv", uncovered)
		if len(w.called()) == 0 {
			w.Error("the deletion never began")
		}
	})
}

// The driver may read the annotation at any time during the call.
func TestShieldWaitsForARunningDeletion(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answer = func(string) error { time.Sleep(time.Minute); return errors.New("not now") }
		w.add(released("pv").Class("c").Obj())
		w.start()
		w.wantCalls(1)
		w.playDelay("24h")
		w.wantCover("pv", uncovered)
		w.pass(time.Minute)
		w.wantCover("pv", onlyShield)
	})
}

// A rollback is most likely when the storage system hangs.
func TestShieldDoesNotWaitForTheDriver(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answer = func(string) error { time.Sleep(time.Hour); return nil }
		for i := range 20 {
			w.add(released(fmt.Sprint("hung-", i)).Obj())
		}
		w.startAndRelease()
		w.wantCover("pv", proven)
	})
}

func TestOnlyTheOwnNodeChangesAShield(t *testing.T) {
	t.Parallel()
	for node, want := range map[string]struct{ waiting, stale cover }{"here": {proven, uncovered}, "there": {uncovered, onlyShield}} {
		t.Run(node, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = func(s *kit.Setup) { s.Node = nodeHere() }
				waiting := onlyOn(node, withOwnDelay("24h").Phase(corev1.VolumeBound).Obj())
				stale := onlyOn(node, released("stale").Phase(corev1.VolumeBound).Obj())
				w.add(waiting, shield.Add(stale).AppliedTo(stale))
				w.start()
				w.change("pv", releaseNow)
				w.wantCover("pv", want.waiting)
				w.wantCover("stale", want.stale)
			})
		})
	}
}
