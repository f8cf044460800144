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
	"k8s.io/apimachinery/pkg/types"
	clienttesting "k8s.io/client-go/testing"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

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
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace},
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

func TestOrphanHoldsDeletedSnapshotForRetryMax(t *testing.T) {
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
			inWorld(t, func(cfg *setup) { withSnapshot(cfg) }, func(t *testing.T, w *world) {
				w.driver.answers(slices.Repeat([]answer{{code: codes.Aborted}}, 1000)...)
				w.put(restore("a").Finalizer("kubernetes.io/pvc-protection").Obj())
				w.pass(time.Minute)
				tc.play(w)
				w.pass(2 * w.cfg.RetryMax)
				w.changeSnapshot(func(s *snapv1.VolumeSnapshot) { s.DeletionTimestamp = new(metav1.Now()) })
				w.pass(w.cfg.RetryMax - time.Second)
				if !protects(t, w.cfg.Snapshots) {
					t.Fatal("released before the limit")
				}
				w.pass(time.Second)
				if got := protects(t, w.cfg.Snapshots); got != tc.kept {
					t.Errorf("protected at the limit: %v, want %v", got, tc.kept)
				}
			})
		})
	}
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
				if err := w.c.sources.protect(t.Context(), &provisioning.Plan{Source: ref, SourceUID: types.UID("old")}, nil, false); err == nil {
					t.Errorf("%s of another UID was protected", ref.KindName)
				}
			}
			if protects(t, snapshots) || slices.Contains(w.live("src").Finalizers, wellknown.FinalizerCloneSource) {
				t.Error("it has the finalizer")
			}
		})
	})
}
