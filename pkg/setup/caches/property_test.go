package caches

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared/protection"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

var (
	nodes = []string{"a", "b", "c"}
	names = []string{"v0", "v1", "v2", "v3", "v4", "v5", "v6"}
)

// Each node has a whole and a filtered set of caches, while objects change, watches end and nodes restart.
func TestFilteredCachesDecideLikeWholeOnes(t *testing.T) {
	t.Parallel()
	outcomes := sets.New[string]()
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			p := &player{world: newWorld(t, seed%2 == 1), random: rand.New(rand.NewPCG(seed, 0)), outcomes: outcomes}
			whole, filtered := map[string]view{}, map[string]view{}
			for _, node := range nodes {
				whole[node], filtered[node] = p.start(node, false), p.startWatched(node)
			}

			for step := range 40 {
				p.change()
				if step%15 == 14 {
					node := oneOf(p, nodes...)
					filtered[node] = p.startWatched(node)
				}
				for _, node := range nodes {
					if diff := cmp.Diff(p.decisions(whole[node]), p.decisions(filtered[node])); diff != "" {
						t.Fatalf("seed %d, step %d, node %s (-whole +filtered):\n%s", seed, step, node, diff)
					}
					p.checkDropped(filtered[node])
				}
			}
		})
	}

	// These show that the changes reach the decisions that depend on other objects.
	want := sets.New("", "ClaimDeleted", "DeleteDelayOver", deleteguard.VolumeUnshared, "DirectoryUnshared", "dropped", "far source", "near source",
		fmt.Sprint("rebind ", rebind.Bind), fmt.Sprint("rebind ", rebind.AwaitRelease))
	if missing := want.Difference(outcomes); missing.Len() > 0 {
		t.Errorf("no seed has led to %q, only to %q", sets.List(missing), sets.List(outcomes))
	}
}

// player draws objects from so few values that they often have something in common.
type player struct {
	*world
	random   *rand.Rand
	outcomes sets.Set[string]
	// generations has the number of times that each name was deleted, so that no UID comes back.
	generations [2]map[string]int
}

func oneOf[T any](p *player, values ...T) T { return values[p.random.IntN(len(values))] }

func (p *player) oneIn(n int) bool { return p.random.IntN(n) == 0 }

const claimUIDs, pvUIDs = 0, 1

func (p *player) uid(kind int, name string, recreated bool) types.UID {
	if p.generations[kind] == nil {
		p.generations[kind] = map[string]int{}
	}
	if recreated {
		p.generations[kind][name]++
	}
	return types.UID(fmt.Sprint(name, "-", p.generations[kind][name]))
}

func (p *player) change() {
	if p.oneIn(3) {
		p.claims.interrupt(p.oneIn(2))
		p.pvs.interrupt(p.oneIn(2))
	}
	for range 1 + p.random.IntN(3) {
		if name := oneOf(p, names...); p.oneIn(6) {
			p.claims.delete(namespace + "/" + name)
			p.uid(claimUIDs, name, true)
		} else {
			p.claims.put(p.drawClaim(name))
		}
		if name := oneOf(p, names...); p.oneIn(8) {
			p.pvs.delete(name)
			p.uid(pvUIDs, name, true)
		} else {
			p.pvs.put(p.drawPV(name))
		}
	}
	settle()
}

func (p *player) drawClass() string {
	return oneOf(p, "plain", "plain", "plain", "delays", "rebinds", "rebinds", "missing")
}

func (p *player) drawClaim(name string) *corev1.PersistentVolumeClaim {
	class := p.drawClass()
	if pv, exists := p.pvs.get(name); exists && !p.oneIn(4) {
		class = pv.Spec.StorageClassName
	}
	b := fixture.Claim(name).Namespace(namespace).UID(string(p.uid(claimUIDs, name, p.oneIn(4)))).Class(class).
		For(oneOf(p, ownDriver, ownDriver, ownDriver, otherDriver)).SelectedNode(oneOf(p, "", "a", "b", "c"))
	switch p.random.IntN(6) {
	case 0, 1, 2:
		b.Bound(name)
	case 3:
		b.Volume(oneOf(p, names...))
	}
	switch p.random.IntN(6) {
	case 0, 1:
		b.FromClaim(oneOf(p, names...))
	case 2:
		b.FromSnapshot(oneOf(p, names...))
	}
	if p.oneIn(6) {
		b.Terminating()
	}
	claim := b.Obj()
	claim.CreationTimestamp = metav1.Now()
	return claim
}

func (p *player) drawPV(name string) *corev1.PersistentVolume {
	pv := boundPV(name, oneOf(p, "", "a", "a", "b", "b", "c"), ofClass(p.drawClass()),
		inPhase(oneOf(p, corev1.VolumeBound, corev1.VolumeBound, corev1.VolumeBound, corev1.VolumeReleased, corev1.VolumeReleased, corev1.VolumePending)))
	pv.UID, pv.Spec.CSI.VolumeHandle = p.uid(pvUIDs, name, p.oneIn(8)), oneOf(p, name, "shared", "shared")
	pv.Spec.ClaimRef.UID = oneOf(p, p.uid(claimUIDs, name, false), "earlier")
	pv.Status.LastPhaseTransitionTime = new(metav1.NewTime(time.Now().Add(-oneOf(p, time.Hour, 48*time.Hour))))
	if p.oneIn(2) {
		pv.Spec.CSI.VolumeHandle = "nfs#all#" + name
		pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nfs", "share": "/", "subDir": "all"}
	}
	switch p.random.IntN(12) {
	case 0:
		ofOtherDriver(pv)
	case 1:
		pv.Finalizers = nil
	case 2:
		pv.Spec.PersistentVolumeReclaimPolicy, pv.Finalizers = corev1.PersistentVolumeReclaimRetain, nil
	case 3:
		pv.DeletionTimestamp = new(metav1.Now())
	}
	return pv
}

// startWatched starts filtered caches, with handlers that fail the test if they are told of a false deletion.
func (p *player) startWatched(node string) view {
	v := p.start(node, true)
	_, errClaims := v.informers.OnClaim(realDeletions(p.t, p.claims))
	_, errWaiting := v.informers.OnWaitingClaim(realDeletions(p.t, p.claims))
	_, errPVs := v.informers.OnPV(realDeletions(p.t, p.pvs))
	if errClaims != nil || errWaiting != nil || errPVs != nil {
		p.t.Fatal(errClaims, errWaiting, errPVs)
	}
	return v
}

func realDeletions[T interface {
	apiObject
	comparable
}](t *testing.T, s *served[T]) cluster.Handler[T] {
	return func(old, now T) {
		var none T
		if now != none {
			return
		}
		deletes := func(event change) bool {
			deleted := event.Object.(T)
			return event.Type == watch.Deleted && keyOf(deleted) == keyOf(old) && deleted.GetUID() == old.GetUID()
		}
		if !slices.ContainsFunc(s.since(1), deletes) {
			t.Errorf("a handler was told of the deletion of %T %s with UID %s, which hasn't happened", old, keyOf(old), old.GetUID())
		}
	}
}

// checkDropped fails the test if a node stores a PV that is simply in use on another one.
func (p *player) checkDropped(v view) {
	for _, pv := range p.pvs.all() {
		isInUse := pv.Status.Phase == corev1.VolumeBound && pv.DeletionTimestamp == nil && len(pv.Finalizers) > 0
		if isInUse && pv.Spec.StorageClassName == "plain" && v.OnOtherNode(pv) {
			p.outcomes.Insert("dropped")
			if v.Cache.PV(pv.Name) != nil {
				p.t.Errorf("node %s stores %s", v.Node, pv.Name)
			}
		}
	}
}

// decisions returns all that the instance would decide now, by question.
func (p *player) decisions(v view) map[string]string {
	decided := map[string]string{}
	p.judgeVolumes(v, decided)
	users := protection.Users{Claims: v.informers.ClaimsBySource}
	for _, name := range names {
		for _, key := range []string{source.ClaimKey(namespace, name), source.SnapshotKey(namespace, name)} {
			hold, err := users.Hold(key, nil)
			decided["finalizer of "+key] = fmt.Sprint(hold.Held(), hold.Orphan, err)
		}
		if claim := v.Cache.Claim(namespace, name); rebind.IsWaiting(claim) {
			p.place(v, claim, decided)
		}
	}
	return decided
}

func (p *player) judgeVolumes(v view, decided map[string]string) {
	objects := v.Objects()
	// The deleter reads the PVCs of a PV and its twins before it acts. Here that read is limited to
	// PVCs in use, so that the cache must supply all others.
	objects.Claim = func(namespace, name string) *corev1.PersistentVolumeClaim {
		if claim, exists := p.claims.get(namespace + "/" + name); exists && rebind.IsBound(claim) && claim.DeletionTimestamp == nil {
			return claim
		}
		return v.Cache.Claim(namespace, name)
	}
	describe := func(verdict deleteguard.Verdict) string {
		return fmt.Sprint(verdict.Action, verdict.Guard.Type, verdict.Cause)
	}

	for _, name := range names {
		pv := v.Cache.PV(name)
		if pv == nil || !v.Settings.OursPV(pv) {
			continue
		}
		if change := volume.NeededFinalizerChange(pv); change != volume.KeepFinalizer {
			decided["finalizer of "+name] = change.String()
		}
		if !volume.ShouldDelete(pv) {
			continue
		}
		decided["cleanup of "+name] = describe(objects.JudgeCleanup(v.VolumeOf(pv), time.Now()))
		if !v.OnOtherNode(pv) {
			_, verdict := objects.Judge(v.VolumeOf(pv), time.Now())
			decided["deletion of "+name] = describe(verdict)
			p.outcomes.Insert(verdict.Guard.Type)
		}
	}

	unsaved := provisioning.BackingVolume{Name: "unsaved", Handle: "shared"}
	decided["deletion without a PV"] = fmt.Sprint(provisioning.CheckUnused(unsaved, v.Sharing(unsaved)))
}

// place adds what decides on which node, and with which volume, a waiting PVC ends up.
func (p *player) place(v view, claim *corev1.PersistentVolumeClaim, decided map[string]string) {
	class := v.Cache.Class(volume.ClassName(claim))
	decided["need of "+claim.Name] = v.Settings.Need(provisioning.Candidate{Claim: claim, Class: class, ExistingPV: v.ExistingPV(claim)}).Cause

	var namesakes []string
	for _, pv := range v.CachedNamesakes(claim) {
		namesakes = append(namesakes, pv.Name)
	}
	facts, err := v.RebindFacts(p.t.Context(), claim, class, namesakes)
	if err != nil {
		p.t.Fatal(err)
	}
	d := rebind.Decide(facts)
	decided["rebinding of "+claim.Name] = fmt.Sprint(d.Action, d.Cause)
	p.outcomes.Insert(fmt.Sprint("rebind ", d.Action))

	// The whole cache goes from the source to its PV, and a filtered one may go the other way. They
	// differ only until kube-controller-manager has released a PV whose PVC is gone.
	if ref := claim.Spec.DataSource; ref != nil && ref.Kind == wellknown.KindClaim {
		_, sourceExists := p.claims.get(namespace + "/" + ref.Name)
		if pv, exists := p.pvs.get(ref.Name); !sourceExists && exists && pv.Status.Phase == corev1.VolumeBound {
			return
		}
		place, err := v.LocateSource(p.t.Context(), claim)
		decided["source of "+claim.Name] = fmt.Sprint(place, err)
		if place.Where != "" {
			p.outcomes.Insert(map[bool]string{true: "far source", false: "near source"}[place.OutOfReach])
		}
	}
}
