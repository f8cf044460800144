package provisioner

import (
	"errors"
	"slices"
	"testing"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	snapfake "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/fake"
	"google.golang.org/grpc/codes"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/sources"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

var snapshots = schema.GroupResource{Group: wellknown.GroupSnapshot, Resource: "volumesnapshots"}

// The finalizer is added to the source claim with the UID that was read. A request is sent only if the cached claim lacks the finalizer,
// and its failure affects only new operations.
func TestProtectClaim(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		uid                  types.UID
		finalizer            bool // before the test
		fails, outstanding   bool
		wantErr, wantProtect bool
	}{
		"without the finalizer":                  {uid: "s", wantProtect: true},
		"with it, no request is made":            {uid: "s", finalizer: true, fails: true, wantProtect: true},
		"created anew, with the finalizer":       {uid: "old", finalizer: true, wantErr: true, wantProtect: true},
		"created anew":                           {uid: "old", wantErr: true},
		"the API server fails":                   {uid: "s", fails: true, wantErr: true},
		"the API server fails, call outstanding": {uid: "s", fails: true, outstanding: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				b := fixture.Claim("src").UID("s")
				if tc.finalizer {
					b = b.Finalizer(wellknown.FinalizerCloneSource)
				}
				w.put(b.Obj())
				if tc.fails {
					w.api.failing(func(string, string, string) error { return errors.New("no connection") })
				}
				plan := &provisioning.Plan{Source: source.Reference{Kind: source.Claim, KindName: wellknown.KindClaim, Namespace: "default", Name: "src"}, SourceUID: tc.uid}
				if err := w.c.sources.Protect(t.Context(), plan, sources.Call{VolumeMayExist: tc.outstanding}); (err != nil) != tc.wantErr {
					t.Errorf("error %v, want one: %v", err, tc.wantErr)
				}
				if got := slices.Contains(w.live("src").Finalizers, wellknown.FinalizerCloneSource); got != tc.wantProtect {
					t.Errorf("protected: %v", got)
				}
			})
		})
	}
}

// A snapshot that was just read is read again only after a conflict. Without permission to update snapshots, the restore continues without
// the finalizer.
func TestProtectSnapshot(t *testing.T) {
	t.Parallel()
	conflict, forbidden, broken := apierrors.NewConflict(snapshots, "snap", nil), apierrors.NewForbidden(snapshots, "snap", nil), errors.New("no connection")
	for name, tc := range map[string]struct {
		read, finalizer      bool // before
		err                  error
		times                int // number of attempts
		outstanding          bool
		gets, updates        int
		wantErr, wantProtect bool
	}{
		"not read":                         {gets: 1, updates: 1, wantProtect: true},
		"just read":                        {read: true, updates: 1, wantProtect: true},
		"just read, with the finalizer":    {read: true, finalizer: true, wantProtect: true},
		"not read, with the finalizer":     {finalizer: true, gets: 1, wantProtect: true},
		"just read, and written meanwhile": {read: true, err: conflict, times: 1, gets: 1, updates: 2, wantProtect: true},
		"just read, and it fails":          {read: true, err: broken, times: 1, updates: 1, wantErr: true},
		"it fails, call outstanding":       {read: true, err: broken, times: 1, updates: 1, outstanding: true},
		"just read, and forbidden":         {read: true, err: forbidden, times: 9, updates: 1},
		"not read, and forbidden":          {err: forbidden, times: 9, gets: 1, updates: 1},
	} {
		t.Run(name, func(t *testing.T) {
			var client *snapfake.Clientset
			inWorld(t, func(cfg *setup) { client = withSnapshot(cfg) }, func(t *testing.T, w *world) {
				snapshot, err := client.SnapshotV1().VolumeSnapshots("default").Get(t.Context(), "snap", metav1.GetOptions{})
				if err != nil {
					t.Fatal(err)
				}
				if tc.finalizer {
					snapshot.Finalizers = []string{wellknown.FinalizerSnapshotSource}
					if _, err := client.SnapshotV1().VolumeSnapshots("default").Update(t.Context(), snapshot, metav1.UpdateOptions{}); err != nil {
						t.Fatal(err)
					}
				}
				plan := &provisioning.Plan{Source: source.Reference{Kind: source.Snapshot, KindName: wellknown.KindSnapshot, Namespace: "default", Name: "snap"}, SourceUID: "uid-of-snap"}
				plan.Claim = fixture.Claim("a").UID("uid-of-a").Class("missing").For(driverName).Obj()
				w.put(plan.Claim)
				failures := tc.times
				client.PrependReactor("update", "volumesnapshots", func(clienttesting.Action) (bool, runtime.Object, error) {
					failures--
					return failures >= 0, nil, tc.err
				})
				client.ClearActions()
				asRead := snapshot
				if !tc.read {
					asRead = nil
				}
				if err := w.c.sources.Protect(t.Context(), plan, sources.Call{JustRead: asRead, VolumeMayExist: tc.outstanding}); (err != nil) != tc.wantErr {
					t.Errorf("error %v, want one: %v", err, tc.wantErr)
				}
				made := map[string]int{}
				for _, action := range client.Actions() {
					made[action.GetVerb()]++
				}
				if made["get"] != tc.gets || made["update"] != tc.updates {
					t.Errorf("%d GET and %d UPDATE requests, want %d and %d", made["get"], made["update"], tc.gets, tc.updates)
				}
				if got := protects(t, client); got != tc.wantProtect {
					t.Errorf("protected: %v", got)
				}
			})
		})
	}
}

// A claim needs no volume if one is known from the claim, the state or the cache.
func TestClaimsWithoutVolume(t *testing.T) {
	t.Parallel()
	claim := fixture.Claim("c").UID("uid-of-c").Obj()
	for name, tc := range map[string]struct {
		prepare func(w *world)
		bound   bool
		want    bool
	}{
		"nothing is known":                 {func(*world) {}, false, true},
		"it is bound":                      {func(*world) {}, true, false},
		"its PersistentVolume is saved":    {func(w *world) { w.c.states.Put(claim.UID, provisioning.Saved{Claim: claim, PV: "pvc-uid-of-c"}) }, false, false},
		"its class was missing":            {func(w *world) { w.c.states.Put(claim.UID, provisioning.Skipped{Claim: claim}) }, false, true},
		"its PersistentVolume is cached":   {func(w *world) { w.put(fixture.PV("pvc-uid-of-c").Driver(driverName).BoundTo(claim).Obj()) }, false, false},
		"another's PersistentVolume is so": {func(w *world) { w.put(fixture.PV("pvc-uid-of-c").Driver(driverName).Obj()) }, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				tc.prepare(w)
				asked := claim.DeepCopy()
				if tc.bound {
					asked.Spec.VolumeName = "pv"
				}
				if got := !w.c.sources.HasVolume(asked); got != tc.want {
					t.Errorf("got %v, want %v", got, tc.want)
				}
			})
		})
	}
}

// withSnapshot adds the snapshot "snap", which is ready, and returns its client.
func withSnapshot(cfg *setup) *snapfake.Clientset {
	snapshot := fixture.Snapshot("snap").UID("uid-of-snap").Of("origin").Ready("content", "1Gi").Obj()
	client := snapfake.NewSimpleClientset(snapshot, fixture.Content("content").Driver(driverName).For(snapshot).Handle("h").Obj()) //nolint:staticcheck // the module has no other
	cfg.Snapshots = client
	return client
}

// protects reports whether the snapshot has the finalizer.
func protects(t *testing.T, snapshots snapclientset.Interface) bool {
	t.Helper()
	live, err := snapshots.SnapshotV1().VolumeSnapshots("default").Get(t.Context(), "snap", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	return slices.Contains(live.Finalizers, wellknown.FinalizerSnapshotSource)
}

// changeSnapshot updates the snapshot "snap".
func (w *world) changeSnapshot(edit func(*snapv1.VolumeSnapshot)) {
	w.Helper()
	client := w.cfg.Snapshots.SnapshotV1().VolumeSnapshots("default")
	live, err := client.Get(w.Context(), "snap", metav1.GetOptions{})
	if err != nil {
		w.Fatal(err)
	}
	edit(live)
	if _, err := client.Update(w.Context(), live, metav1.UpdateOptions{}); err != nil {
		w.Fatal(err)
	}
}

func restore(name string) *fixture.ClaimBuilder {
	return fixture.Claim(name).UID("uid-of-" + name).Class("fast").For(driverName).FromSnapshot("snap")
}

// abroad returns a claim in namespace "elsewhere" with the snapshot as its source.
func abroad() *fixture.ClaimBuilder {
	return fixture.Claim("abroad").Namespace("elsewhere").UID("uid-of-abroad").Class("fast").For(driverName).
		FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, "default", "snap")
}

// grantAbroad allows that claim to use the snapshot.
func grantAbroad(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error) {
	return []*gatewayv1beta1.ReferenceGrant{{
		Namespace: namespace,
		Spec: gatewayv1beta1.ReferenceGrantSpec{
			From: []gatewayv1beta1.ReferenceGrantFrom{{Kind: wellknown.KindClaim, Namespace: "elsewhere"}},
			To:   []gatewayv1beta1.ReferenceGrantTo{{Group: wellknown.GroupSnapshot, Kind: wellknown.KindSnapshot}},
		},
	}}, nil
}

// cacheWithGrants replaces the ReferenceGrants of the cache.
type cacheWithGrants struct {
	lookup.Cache
	grants source.Grants
}

func (c cacheWithGrants) Grants(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error) {
	return c.grants(namespace)
}

// A snapshot is released with the last volume that is restored from it, whether or not the claims are bound, or when the last claim that
// needs it is bound or deleted.
func TestSnapshotIsReleased(t *testing.T) {
	t.Parallel()
	slow := answer{after: 10 * time.Second}
	for name, tc := range map[string]struct {
		cross  bool
		grants source.Grants // default: none
		play   func(w *world)
		kept   bool           // after the play
		end    func(w *world) // releases it
	}{
		"after one volume":                     {play: func(w *world) { w.put(restore("a").Obj()) }},
		"after two whose claims are not bound": {play: func(w *world) { w.put(restore("a").Obj()); w.put(restore("b").Obj()) }},
		"not while another is made": {
			play: func(w *world) {
				w.driver.script = []answer{{}, slow}
				w.put(restore("a").Obj())
				w.put(restore("b").Obj())
			},
			kept: true, end: func(w *world) { w.pass(10 * time.Second) },
		},
		"when a restore that fails is deleted": {
			play: func(w *world) {
				w.driver.answers(slices.Repeat([]answer{final}, 100)...)
				w.put(restore("a").Obj())
				w.pass(time.Minute)
			},
			kept: true, end: func(w *world) { w.remove(w.live("a")) },
		},
		"not while a claim waits for its node, which goes": {
			play: func(w *world) {
				w.put(fixture.Class("late").Provisioner(driverName).WaitForFirstConsumer().Obj())
				w.put(restore("waits").Class("late").Obj())
				w.put(restore("a").Obj())
			},
			kept: true, end: func(w *world) { w.remove(w.live("waits")) },
		},
		"not while another driver's claim waits, which is bound": {
			play: func(w *world) {
				w.put(restore("foreign").For("other").Obj())
				w.put(restore("a").Obj())
			},
			kept: true, end: func(w *world) {
				claim := w.live("foreign")
				claim.Spec.VolumeName = "pv"
				w.put(claim)
			},
		},
		"whatever a claim of another namespace names without a grant": {
			cross: true, play: func(w *world) { w.put(abroad().Obj()); w.put(restore("a").Obj()) },
		},
		"whatever that claim carries": {
			cross: true, play: func(w *world) {
				w.put(abroad().For("other").Finalizer(wellknown.FinalizerProvisioningInProgress).Obj())
				w.put(restore("a").Obj())
			},
		},
		"whatever a claim of another namespace names with the gate off": {
			play: func(w *world) { w.put(abroad().Obj()); w.put(restore("a").Obj()) },
		},
		"not while a claim of another namespace with a grant waits": {
			cross: true, grants: grantAbroad,
			play: func(w *world) { w.put(abroad().For("other").Obj()); w.put(restore("a").Obj()) },
			kept: true, end: func(w *world) { w.remove(abroad().Obj()) },
		},
		"not while grants cannot be read": {
			cross: true, grants: func() source.Grants {
				asked := 0
				return func(string) ([]*gatewayv1beta1.ReferenceGrant, error) {
					if asked++; asked <= 3 { // three seconds with the back-off
						return nil, errors.New("not in sync")
					}
					return nil, nil
				}
			}(),
			play: func(w *world) { w.put(abroad().For("other").Obj()); w.put(restore("a").Obj()) },
			kept: true, end: func(w *world) { w.pass(time.Minute) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			var snapshots snapclientset.Interface
			edit := func(cfg *setup) {
				snapshots = withSnapshot(cfg)
				cfg.Settings.CrossNamespace = tc.cross
				if tc.grants != nil {
					cfg.Cache = cacheWithGrants{cfg.Cache, tc.grants}
				}
			}
			inWorld(t, edit, func(t *testing.T, w *world) {
				tc.play(w)
				w.pass(time.Second)
				if len(w.driver.createCalls()) == 0 {
					t.Fatal("no volume was made")
				}
				if got := protects(t, snapshots); got != tc.kept {
					t.Fatalf("protected: %v, want %v", got, tc.kept)
				}
				if tc.end == nil {
					return
				}
				tc.end(w)
				w.pass(time.Second)
				if protects(t, snapshots) {
					t.Error("protected to the end")
				}
			})
		})
	}
}

// An earlier process has added the finalizer, and this one never gets as far as a call.
func TestDeletedRestoreReleasesOnlyOwnSnapshot(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		driver string // of the snapshot
		onNode bool
		kept   bool
	}{
		"of this driver":           {driver: driverName},
		"of another driver":        {driver: "other", kept: true},
		"restored on another node": {driver: driverName, onNode: true, kept: true},
	} {
		t.Run(name, func(t *testing.T) {
			edit := func(cfg *setup) {
				snapshot := fixture.Snapshot("snap").Finalizer(wellknown.FinalizerSnapshotSource).Ready("content", "1Gi").Obj()
				content := fixture.Content("content").Driver(tc.driver).Obj()
				cfg.Snapshots = snapfake.NewSimpleClientset(snapshot, content) //nolint:staticcheck // the module has no other
				if tc.onNode {
					onNode(cfg)
				}
			}
			inWorld(t, edit, func(t *testing.T, w *world) {
				w.put(restore("a").Class("missing").SelectedNode("there").Obj())
				w.pass(time.Minute)
				w.remove(w.live("a"))
				w.pass(time.Second)
				if got := protects(t, w.cfg.Snapshots); got != tc.kept {
					t.Errorf("protected: %v, want %v", got, tc.kept)
				}
			})
		})
	}
}

// The snapshot loses its finalizer with the claim, and the replay neither needs the snapshot nor adds the finalizer again.
func TestOrphanHoldsNoSnapshot(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		play func(w *world)
		kept bool
	}{
		"the claim lives":            {play: func(*world) {}, kept: true},
		"the claim is being deleted": {play: func(w *world) { w.terminate("a") }},
		"the claim is gone":          {play: func(w *world) { w.remove(w.live("a")) }},
		"it went during a restart":   {play: func(w *world) { w.die(); w.remove(w.live("a")); w.start() }},
	} {
		t.Run(name, func(t *testing.T) {
			var client *snapfake.Clientset
			inWorld(t, func(cfg *setup) { client = withSnapshot(cfg) }, func(t *testing.T, w *world) {
				w.driver.answers(slices.Repeat([]answer{{code: codes.Aborted}}, 1000)...)
				w.put(restore("a").Finalizer("kubernetes.io/pvc-protection").Obj())
				w.pass(time.Minute)
				tc.play(w)
				w.pass(time.Second)
				if got := protects(t, client); got != tc.kept {
					t.Fatalf("protected: %v, want %v", got, tc.kept)
				}
				client.ClearActions()
				calls := len(w.driver.createCalls())
				w.pass(2 * w.cfg.RetryMax)
				written := slices.ContainsFunc(client.Actions(), func(a clienttesting.Action) bool { return a.GetVerb() == "update" })
				if replays := len(w.driver.createCalls()) - calls; written || replays == 0 {
					t.Errorf("%d further calls, the snapshot was written: %v", replays, written)
				}
			})
		})
	}
}

// After a restart, the snapshotter gets time to delete a snapshot before a restore starts that nobody needs.
func TestOrphanedRestoreWaitsAfterARestart(t *testing.T) {
	t.Parallel()
	const timeout = 5 * time.Second
	for name, tc := range map[string]struct {
		first       answer
		claimExists bool
		waits       bool
	}{
		"the backend was down": {first: answer{code: codes.Unavailable}, waits: true},
		"a call was cut off":   {first: timedOut},
		"the claim exists":     {first: answer{code: codes.Unavailable}, claimExists: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.Timeout = timeout; withSnapshot(cfg) }, func(t *testing.T, w *world) {
				w.driver.answers(tc.first)
				w.put(restore("a").Obj())
				w.pass(0)
				w.die()
				if !tc.claimExists {
					w.remove(w.live("a"))
				}
				w.start()
				w.pass(time.Minute)
				if tc.waits {
					w.calls(0, int(timeout.Seconds()))
				} else {
					w.calls(0, 0)
				}
			})
		})
	}
}

// The snapshot is deleted between the plan and the write of the finalizer.
func TestSnapshotIsDeletedBeforeItIsProtected(t *testing.T) {
	var client *snapfake.Clientset
	inWorld(t, func(cfg *setup) { client = withSnapshot(cfg) }, func(t *testing.T, w *world) {
		client.PrependReactor("update", "volumesnapshots", func(action clienttesting.Action) (bool, runtime.Object, error) {
			deleted := action.(clienttesting.UpdateAction).GetObject().(*snapv1.VolumeSnapshot)
			if deleted.DeletionTimestamp != nil {
				t.Error("a snapshot that is being deleted is written")
			}
			deleted.DeletionTimestamp, deleted.Finalizers = new(metav1.Now()), nil
			if err := client.Tracker().Update(action.GetResource(), deleted, "default"); err != nil {
				t.Error(err)
			}
			return true, nil, apierrors.NewConflict(snapshots, "snap", nil)
		})
		w.put(restore("a").Obj())
		w.pass(time.Minute)
		if w.pv("pvc-uid-of-a") == nil || len(w.events.having("Warning", "its deletion has just begun")) != 1 {
			t.Errorf("want a volume from the second attempt; events: %q", w.events.having("Warning"))
		}
	})
}

func TestCloneGoesOnAfterFinalErrorAndDeletionOfSource(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(final)
		w.origin("src")
		w.clone("c", "src")
		w.pass(100 * time.Millisecond)
		w.terminate("src")
		w.pass(time.Minute)
		if calls := len(w.driver.createCalls()); calls != 2 || w.pv("pvc-uid-of-c") == nil {
			t.Errorf("%d calls, want a volume from the second; events: %q", calls, w.events.having("Warning"))
		}
	})
}

func TestReleaseOfSnapshotIsRetried(t *testing.T) {
	var snapshots *snapfake.Clientset
	inWorld(t, func(cfg *setup) { snapshots = withSnapshot(cfg) }, func(t *testing.T, w *world) {
		updates := 0
		snapshots.PrependReactor("update", "volumesnapshots", func(clienttesting.Action) (bool, runtime.Object, error) {
			updates++
			return updates > 1 && updates < 5, nil, apierrors.NewInternalError(errors.New("away")) // the first one protects
		})
		w.put(restore("a").Obj())
		w.pass(time.Minute)
		if protects(t, snapshots) {
			t.Errorf("protected after %d updates", updates)
		}
	})
}

// A claim that cannot succeed does not protect its source, and an object that got the name of a deleted source is not protected.
func TestUnusedSourceIsNotProtected(t *testing.T) {
	t.Parallel()
	t.Run("without its secret", func(t *testing.T) {
		var snapshots snapclientset.Interface
		inWorld(t, func(cfg *setup) { snapshots = withSnapshot(cfg) }, func(t *testing.T, w *world) {
			w.put(fixture.Class("secret").Provisioner(driverName).
				Parameter(wellknown.ParamSecretName, "none").Parameter(wellknown.ParamSecretNamespace, "default").Obj())
			w.put(restore("a").Class("secret").Obj())
			w.pass(time.Minute)
			if len(w.events.having("ProvisioningFailed", "none")) == 0 {
				t.Fatal("the missing secret is not told")
			}
			if protects(t, snapshots) {
				t.Error("the snapshot is held")
			}
		})
	})
	t.Run("made anew", func(t *testing.T) {
		var snapshots snapclientset.Interface
		inWorld(t, func(cfg *setup) { snapshots = withSnapshot(cfg) }, func(t *testing.T, w *world) {
			w.put(fixture.Claim("src").UID("new").Obj())
			for _, ref := range []source.Reference{
				{Kind: source.Claim, KindName: wellknown.KindClaim, Namespace: "default", Name: "src"},
				{Kind: source.Snapshot, KindName: wellknown.KindSnapshot, Group: wellknown.GroupSnapshot, Namespace: "default", Name: "snap"},
			} {
				if err := w.c.sources.Protect(t.Context(), &provisioning.Plan{Source: ref, SourceUID: types.UID("old")}, sources.Call{}); err == nil {
					t.Errorf("%s of another UID was protected", ref.KindName)
				}
			}
			if protects(t, snapshots) || slices.Contains(w.live("src").Finalizers, wellknown.FinalizerCloneSource) {
				t.Error("it has the finalizer")
			}
		})
	})
}

func TestRefusedCloneIsToldTheSizeOfItsSource(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		size string
		code codes.Code
		want int
	}{
		"a source that was rounded up": {"1032Mi", codes.OutOfRange, 1},
		"a source of the same size":    {"1Gi", codes.OutOfRange, 0},
		"another error":                {"1032Mi", codes.InvalidArgument, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.origin("origin")
				pv := w.pv("pv-of-origin")
				pv.Spec.Capacity = fixture.PV("").Size(tc.size).Obj().Spec.Capacity
				w.put(pv)
				w.driver.answers(answer{code: tc.code})
				w.clone("c", "origin")
				w.pass(time.Minute)

				w.wantTold(tc.want, "recreate the PVC with at least "+tc.size)
			})
		})
	}
}
