package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// Whatever form an object is stored in, readers, indexes and handlers give what a search of the plain
// trimmed objects would.
func TestCachesActAsIfTheyHeldPlainObjects(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newRandomCluster(seed)
				i := c.informers(t, seed%2 == 1)
				claims, pvs, attachments := follow(t, i.OnClaim), follow(t, i.OnPV), follow(t, i.OnAttachment)
				claimChanges, waitingClaims := follow(t, i.OnClaimChange), follow(t, i.OnWaitingClaim)

				for range 40 {
					if c.random.IntN(4) == 0 {
						c.expire()
					}
					for range 1 + c.random.IntN(3) {
						c.version++
						c.change()
					}
					synctest.Sleep(2 * time.Minute)

					plainClaims, plainPVs := c.plainClaims(t), c.plainPVs()
					checkClaimReaders(t, i, plainClaims)
					checkPVReaders(t, i, plainPVs)
					checkAttachmentReader(t, i, c.attachments.all())
					claims.check(t, plainClaims, isRelevant)
					claimChanges.check(t, plainClaims, isRelevant)
					waitingClaims.check(t, plainClaims, isWaiting)
					pvs.check(t, plainPVs, newTrimmer(testDriver, "").isOwnPV)
					attachments.check(t, c.attachments.all(), func(*storagev1.VolumeAttachment) bool { return true })
				}

				changes := claims.changes.Load() + pvs.changes.Load()
				resyncs := pvs.resyncs.Load()
				synctest.Sleep(time.Hour)
				if claims.changes.Load()+pvs.changes.Load() != changes || pvs.resyncs.Load() == resyncs {
					t.Error("a resync is missing, or looks like a change")
				}

				for range 10 { // A restored etcd can use a resource version again, with other content.
					c.expire()
					c.change()
					time.Sleep(2 * time.Minute)
					checkClaimReaders(t, i, c.plainClaims(t))
					checkPVReaders(t, i, c.plainPVs())
					checkAttachmentReader(t, i, c.attachments.all())
				}
			})
		})
	}
}

func TestNewListReusesUnchangedEntries(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			c := newRandomCluster(seed)
			for range 20 {
				c.change()
			}
			i := c.informers(t, seed%2 == 1)
			entries := func() []any {
				return slices.Concat(i.claims.GetStore().List(), i.pvs.GetStore().List(), i.attachments.GetStore().List())
			}
			before := entries()

			c.expire()
			time.Sleep(time.Minute)
			for _, entry := range entries() {
				awaitsDeletion := asPV(entry) != nil && volume.ShouldDelete(asPV(entry))
				if reused := slices.Contains(before, entry); reused == awaitsDeletion {
					t.Errorf("seed %d: %T is reused: %t; it awaits its deletion: %t", seed, entry, reused, awaitsDeletion)
				}
			}
		})
	}
}

func TestLookupConvertsOnlyWhatItFinds(t *testing.T) {
	t.Parallel()
	crowded, single := words()[0], words()[1]
	var objects []runtime.Object
	for n, handle := range append(slices.Repeat([]string{crowded}, 100), single) {
		pv := fullPV(testDriver)
		pv.Name, pv.Spec.CSI.VolumeHandle = fmt.Sprint("pv-", n), handle
		objects = append(objects, pv)
	}
	var wholeReads atomic.Int64
	i, _ := running(t, InformersConfig{Handle: func(pv *corev1.PersistentVolume) string {
		wholeReads.Add(1)
		return pv.Spec.CSI.VolumeHandle
	}}, objects...)

	wholeReads.Store(0)
	if found := i.PVsByHandle(single); len(found) != 1 || wholeReads.Load() != 0 {
		t.Errorf("found %d volumes by reading %d whole ones, want 1 and 0", len(found), wholeReads.Load())
	}
}

func (c *randomCluster) informers(t *testing.T, streaming bool) *Informers {
	t.Helper()
	var client kubernetes.Interface = c.client
	if streaming { // This hides the method by which the fake turns streaming lists off.
		client = struct{ kubernetes.Interface }{client}
	}
	i, err := NewInformers(InformersConfig{Client: client, Driver: testDriver, Attachments: true})
	if err != nil {
		t.Fatal(err)
	}
	if err := i.IndexPVsByClaim(isNotNamedLikeClaim); err != nil {
		t.Fatal(err)
	}
	go i.Run(t.Context())
	time.Sleep(time.Minute)
	return i
}

func isNotNamedLikeClaim(pvName string, claim *corev1.ObjectReference) bool {
	return pvName != claim.Name
}

func isFast(pv *corev1.PersistentVolume) bool {
	return storagehelpers.GetPersistentVolumeClass(pv) == "fast"
}

func isWaiting(claim *corev1.PersistentVolumeClaim) bool { return !rebind.IsBound(claim) }

func isOurs(claim *corev1.PersistentVolumeClaim) bool {
	return claim.Annotations[wellknown.AnnStorageProvisioner] == testDriver
}

func isRelevant(claim *corev1.PersistentVolumeClaim) bool {
	concernsClones := claim.DeletionTimestamp != nil || claim.Finalizers != nil || claim.Spec.DataSourceRef != nil
	return isOurs(claim) || concernsClones || deleteguard.AsksByName(claim)
}

func (c *randomCluster) plainClaims(t *testing.T) (plain []*corev1.PersistentVolumeClaim) {
	t.Helper()
	for _, claim := range c.claims.all() {
		plain = append(plain, asClaim(trimmedClaim(t, claim)))
	}
	return plain
}

// plainPVs returns those of this driver.
func (c *randomCluster) plainPVs() (plain []*corev1.PersistentVolume) {
	for _, pv := range where(c.pvs.all(), newTrimmer(testDriver, "").isOwnPV) {
		plain = append(plain, trimmedPV(pv))
	}
	return plain
}

func checkClaimReaders(t *testing.T, i *Informers, plain []*corev1.PersistentVolumeClaim) {
	t.Helper()
	type claim = *corev1.PersistentVolumeClaim
	wantMatching(t, "UnboundClaims", i.UnboundClaims(), plain, func(c claim) bool { return isOurs(c) && c.Spec.VolumeName == "" })
	wantMatching(t, "WaitingClaimsOf", i.WaitingClaimsOf("slow"), plain, isWaiting)
	for _, word := range words() {
		uid, key := types.UID(word), source.ClaimKey("ns", word)
		wantMatching(t, "Claim", unlessNil(i.Claim("ns", word)), plain, func(c claim) bool { return c.Name == word })
		wantMatching(t, "ClaimByUID", unlessNil(i.ClaimByUID(uid)), plain, func(c claim) bool { return c.UID == uid && isRelevant(c) })
		wantMatching(t, "ClaimsBySource", i.ClaimsBySource(key), plain, func(c claim) bool { return source.Key(c) == key })
		wantMatching(t, "WaitingClaimsBySource", i.WaitingClaimsBySource(key), plain, func(c claim) bool { return source.Key(c) == key && !rebind.IsBound(c) })
		wantMatching(t, "ClaimsAskingFor", i.ClaimsAskingFor(word), plain, func(c claim) bool { return deleteguard.AsksByName(c) && c.Spec.VolumeName == word })
	}
}

func checkPVReaders(t *testing.T, i *Informers, plain []*corev1.PersistentVolume) {
	t.Helper()
	type pv = *corev1.PersistentVolume
	handleOf := newTrimmer(testDriver, "").handle
	claimed := where(plain, func(v pv) bool { return v.Spec.ClaimRef != nil })
	wantMatching(t, "FindPVs", i.FindPVs(isFast), plain, isFast)
	for _, want := range plain {
		wantMatching(t, "PV", unlessNil(i.PV(want.Name)), plain, func(v pv) bool { return v == want })
	}

	for _, word := range words() {
		hasPath := func(v pv) bool { return directory.OfPV(v).Path == word }
		namesakes := where(claimed, func(v pv) bool { return v.Spec.ClaimRef.Name == word })
		wantMatching(t, "PVsByHandle", i.PVsByHandle(word), plain, func(v pv) bool { return handleOf(v) == word })
		wantMatching(t, "PVsByPath", i.PVsByPath(word), plain, hasPath)
		wantMatching(t, "ReleasedPVsByPath", i.ReleasedPVsByPath(word), where(plain, volume.ShouldDelete), hasPath)
		wantMatching(t, "PVsOfClaimName", i.PVsOfClaimName("fast", types.NamespacedName{Namespace: "ns", Name: word}), namesakes, isFast)

		// If several volumes refer to the claim, any of them will do.
		got := i.PVOfClaim(types.UID(word))
		selected := where(claimed, func(v pv) bool { return isNotNamedLikeClaim(v.Name, v.Spec.ClaimRef) })
		wantMatching(t, "PVOfClaim", unlessNil(got), selected, func(v pv) bool {
			return v.Spec.ClaimRef.UID == types.UID(word) && (got == nil || got.Name == v.Name)
		})
	}
}

func checkAttachmentReader(t *testing.T, i *Informers, plain []*storagev1.VolumeAttachment) {
	t.Helper()
	for _, word := range words() {
		wantMatching(t, "AttachmentsOf", i.AttachmentsOf(word), plain, func(a *storagev1.VolumeAttachment) bool {
			return ptr.Deref(a.Spec.Source.PersistentVolumeName, "") == word
		})
	}
}

func where[T any](all []T, match func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(all), func(object T) bool { return !match(object) })
}

func unlessNil[T any](object *T) []*T {
	return where([]*T{object}, func(object *T) bool { return object != nil })
}

// wantMatching checks that got has the plain objects that match, in any order.
func wantMatching[T apiObject](t *testing.T, reader string, got, plain []T, match func(T) bool) {
	t.Helper()
	slices.SortFunc(got, func(a, b T) int { return strings.Compare(a.GetName(), b.GetName()) })
	if want := where(plain, match); !equality.Semantic.DeepEqual(want, got) {
		t.Fatalf("%s (-want +got):\n%s", reader, cmp.Diff(want, got))
	}
}

// follower rebuilds the content of a cache from the calls of a handler.
type follower[T apiObject] struct {
	changes, resyncs atomic.Int64

	mu      sync.Mutex
	objects map[string]T
}

func follow[T interface {
	apiObject
	comparable
}](t *testing.T, register func(Handler[T]) (func() bool, error)) *follower[T] {
	t.Helper()
	f := &follower[T]{objects: map[string]T{}}
	var none T
	if _, err := register(func(old, now T) {
		f.mu.Lock()
		defer f.mu.Unlock()
		if old == now {
			f.resyncs.Add(1)
			return
		}
		f.changes.Add(1)
		if old != none {
			delete(f.objects, old.GetName())
		}
		if now != none {
			f.objects[now.GetName()] = now
		}
	}); err != nil {
		t.Fatal(err)
	}
	return f
}

// check compares only the objects that the handler must be told about.
func (f *follower[T]) check(t *testing.T, plain []T, isReported func(T) bool) {
	t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	wantMatching(t, "a handler", where(slices.Collect(maps.Values(f.objects)), isReported), plain, isReported)
}
