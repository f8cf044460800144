package snapshotprotect

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapfake "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned/fake"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	fakediscovery "k8s.io/client-go/discovery/fake"
	clienttesting "k8s.io/client-go/testing"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	driver  = "driver.test"
	foreign = "example.com/other"
)

// cacheOf is a cache with these claims.
type cacheOf []*corev1.PersistentVolumeClaim

func (c cacheOf) ClaimsBySource(key string) []*corev1.PersistentVolumeClaim {
	var found []*corev1.PersistentVolumeClaim
	for _, claim := range c {
		if source.Key(claim) == key {
			found = append(found, claim)
		}
	}
	return found
}

// protectedSnapshot is "default/s" with our finalizer between two others, bound to content "content".
func protectedSnapshot() *fixture.SnapshotBuilder {
	return fixture.Snapshot("s").UID("s").Finalizer("a", wellknown.FinalizerSnapshotSource, foreign).Ready("content", "1Gi")
}

func content(driver string) *snapv1.VolumeSnapshotContent {
	return fixture.Content("content").Driver(driver).Obj()
}

// granted lets claims of the namespace "other" use all snapshots.
func granted(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error) {
	return []*gatewayv1beta1.ReferenceGrant{{
		Namespace: namespace,
		Spec: gatewayv1beta1.ReferenceGrantSpec{
			From: []gatewayv1beta1.ReferenceGrantFrom{{Kind: wellknown.KindClaim, Namespace: "other"}},
			To:   []gatewayv1beta1.ReferenceGrantTo{{Group: wellknown.GroupSnapshot, Kind: wellknown.KindSnapshot}},
		},
	}}, nil
}

func noGrants(string) ([]*gatewayv1beta1.ReferenceGrant, error) { return nil, nil }

// world is a cluster and what a controller in it sees.
type world struct {
	cached    cacheOf // claims of the cache
	live      []*corev1.PersistentVolumeClaim
	snapshots []runtime.Object
	grants    source.Grants
	// cutOff is the number of bytes that are lost at the end of each list of snapshots.
	cutOff int

	client *fakeapi.Server
	snap   *snapfake.Clientset
	disc   *fakediscovery.FakeDiscovery
}

func (w *world) controller(t *testing.T) *Controller {
	t.Helper()
	w.client = fakeapi.New()
	w.snap = fakeapi.NewSnapshots(w.snapshots...)
	for _, claim := range w.live {
		if err := w.client.Tracker().Add(claim); err != nil {
			t.Fatal(err)
		}
	}
	w.disc = &fakediscovery.FakeDiscovery{Fake: &clienttesting.Fake{Resources: []*metav1.APIResourceList{
		{GroupVersion: groupVersion, APIResources: []metav1.APIResource{{Name: "volumesnapshots", Kind: wellknown.KindSnapshot}}},
	}}}
	c, err := New(Config{
		Claims: w.cached, Client: w.client, Snapshots: listingMetadata{Interface: w.snap, cutOff: w.cutOff}, Discovery: w.disc, Driver: driver,
		Grants: w.grants, Interval: 5 * time.Minute,
	})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// failing makes requests of this verb and resource fail from the moment on at which an error is stored.
func failing(f *clienttesting.Fake, verb, resource string) *atomic.Pointer[error] {
	var failure atomic.Pointer[error]
	f.PrependReactor(verb, resource, func(clienttesting.Action) (bool, runtime.Object, error) {
		if err := failure.Load(); err != nil {
			return true, nil, *err
		}
		return false, nil, nil
	})
	return &failure
}

// fail makes requests of this verb and resource fail.
func fail(f *clienttesting.Fake, verb, resource string, err error) {
	f.PrependReactor(verb, resource, func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, err })
}

// stripped returns the names of the snapshots that were written, and fails if more than our finalizer went.
func (w *world) stripped(t *testing.T) []string {
	t.Helper()
	var names []string
	for _, action := range w.snap.Actions() {
		if update, ok := action.(clienttesting.UpdateAction); ok {
			snapshot := update.GetObject().(*snapv1.VolumeSnapshot)
			names = append(names, snapshot.Name)
			if !slices.Equal(snapshot.Finalizers, []string{"a", foreign}) {
				t.Errorf("finalizers %v were written, want the others in their order", snapshot.Finalizers)
			}
		}
	}
	return names
}

// requests counts the requests of a client, as "verb resource namespace".
func requests(f *clienttesting.Fake) map[string]int {
	count := map[string]int{}
	for _, action := range f.Actions() {
		count[strings.TrimSpace(fmt.Sprintf("%s %s %s", action.GetVerb(), action.GetResource().Resource, action.GetNamespace()))]++
	}
	return count
}

func TestSweep(t *testing.T) {
	t.Parallel()
	type claims = []*corev1.PersistentVolumeClaim
	pending := fixture.Claim("c").FromSnapshot("s").Obj()
	abroad := fixture.Claim("c").Namespace("other").FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, "default", "s").Obj()
	gone := protectedSnapshot().Obj()
	gone.Status = nil
	leaving := fixture.Claim("c").FromSnapshot("s").Terminating().Obj()
	deleted := []runtime.Object{protectedSnapshot().Terminating().Obj(), content(driver)}
	for name, tc := range map[string]struct {
		world
		want bool
	}{
		"nobody needs it": {world{snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)}}, true},
		"a claim that is being deleted does not need it": {world{
			cached: cacheOf{leaving}, live: claims{leaving}, snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, true},
		"it and its claim are being deleted":               {world{cached: cacheOf{leaving}, live: claims{leaving}, snapshots: deleted}, true},
		"it is being deleted, and a living claim needs it": {world{live: claims{pending}, snapshots: deleted}, false},
		"a pending claim needs it, says the cache": {world{
			cached: cacheOf{pending}, snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, false},
		"a pending claim that the cache has not yet needs it": {world{
			live: claims{pending}, snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, false},
		"a bound claim does not need it": {world{
			cached: cacheOf{fixture.Claim("c").FromSnapshot("s").Bound("pv").Obj()}, live: claims{fixture.Claim("c").FromSnapshot("s").Bound("pv").Obj()},
			snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, true},
		"a claim being filled from another snapshot does not": {world{
			cached: cacheOf{fixture.Claim("c").FromSnapshot("other").Obj()}, live: claims{fixture.Claim("c").FromSnapshot("other").Obj()},
			snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, true},
		"one of another namespace needs it, says the cache": {world{
			cached: cacheOf{abroad}, grants: granted, snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, false},
		"one of another namespace that the cache has not yet needs it": {world{
			live: claims{abroad}, grants: granted, snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, false},
		"one of another namespace without a grant does not": {world{
			cached: cacheOf{abroad}, live: claims{abroad}, grants: noGrants, snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
		}, true},
		"nor does one where the gate is off": {world{
			cached: cacheOf{abroad}, live: claims{abroad}, snapshots: []runtime.Object{protectedSnapshot().Terminating().Obj(), content(driver)},
		}, true},
		"it belongs to another driver":            {world{snapshots: []runtime.Object{protectedSnapshot().Obj(), content("other.test")}}, false},
		"its content is gone":                     {world{snapshots: []runtime.Object{protectedSnapshot().Obj()}}, true},
		"it never had a content":                  {world{snapshots: []runtime.Object{gone}}, true},
		"it is not protected":                     {world{snapshots: []runtime.Object{fixture.Snapshot("s").Finalizer(foreign).Obj(), content(driver)}}, false},
		"it is being deleted and nobody needs it": {world{snapshots: []runtime.Object{protectedSnapshot().Terminating().Obj(), content(driver)}}, true},
		"made from a content that is another driver's": {world{snapshots: []runtime.Object{
			func() *snapv1.VolumeSnapshot {
				s := gone.DeepCopy()
				s.Spec.Source.VolumeSnapshotContentName = new("content")
				return s
			}(), content("other.test"),
		}}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := tc.controller(t)
			if err := c.sweep(t.Context(), t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := len(tc.stripped(t)) == 1; got != tc.want {
				t.Errorf("stripped: %v, want %v", got, tc.want)
			}
		})
	}
}

// The update of a snapshot fails in different ways.
func TestReleaseErrors(t *testing.T) {
	t.Parallel()
	snapshots := schema.GroupResource{Group: wellknown.GroupSnapshot, Resource: "volumesnapshots"}
	for name, tc := range map[string]struct {
		err  error
		want string
	}{
		"other writers, again and again": {apierrors.NewConflict(snapshots, "s", errors.New("changed")), ""},
		"it is gone":                     {apierrors.NewNotFound(snapshots, "s"), ""},
		"no right to write":              {apierrors.NewForbidden(snapshots, "s", nil), "grant the verb update"},
		"no answer":                      {errors.New("connection refused"), "connection refused"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)}}
			c := w.controller(t)
			fail(&w.snap.Fake, "update", "volumesnapshots", tc.err)
			err := c.sweep(t.Context(), t.Context())
			if (err != nil) != (tc.want != "") || (err != nil && !strings.Contains(err.Error(), tc.want)) {
				t.Errorf("error %v, want %q", err, tc.want)
			}
		})
	}
}

// Before the update the snapshot is read again: it may have been replaced, or be in use.
func TestLiveSnapshotIsChecked(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(live *snapv1.VolumeSnapshot){
		"another one has taken its name":  func(live *snapv1.VolumeSnapshot) { live.UID = "other" },
		"it was stripped meanwhile":       func(live *snapv1.VolumeSnapshot) { live.Finalizers = []string{"a"} },
		"it got another driver's content": func(live *snapv1.VolumeSnapshot) { live.Status.BoundVolumeSnapshotContentName = new("new") },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver), fixture.Content("new").Driver("other.test").Obj()}}
			c := w.controller(t)
			w.snap.PrependReactor("get", "volumesnapshots", func(clienttesting.Action) (bool, runtime.Object, error) {
				live := protectedSnapshot().Obj()
				change(live)
				return true, live, nil
			})
			if err := c.sweep(t.Context(), t.Context()); err != nil {
				t.Fatal(err)
			}
			if got := w.stripped(t); len(got) != 0 {
				t.Errorf("stripped %v", got)
			}
		})
	}
	t.Run("a restore has begun meanwhile", func(t *testing.T) {
		t.Parallel()
		w := &world{cached: cacheOf{fixture.Claim("earlier").Obj()}, snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)}}
		c := w.controller(t)
		w.snap.PrependReactor("get", "volumesnapshots", func(clienttesting.Action) (bool, runtime.Object, error) {
			w.cached[0] = fixture.Claim("c").FromSnapshot("s").Obj()
			return false, nil, nil
		})
		if err := c.sweep(t.Context(), t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := w.stripped(t); len(got) != 0 {
			t.Errorf("stripped %v", got)
		}
	})
}

// Without orphaned finalizers a sweep only lists snapshots. Else it lists the claims of the affected namespaces.
func TestRequestsOfASweep(t *testing.T) {
	t.Parallel()
	other := fixture.Snapshot("t").Namespace("other").Finalizer("a", wellknown.FinalizerSnapshotSource, foreign).Ready("content", "").Obj()
	for name, tc := range map[string]struct {
		world
		wantClaims, wantSnapshots map[string]int
	}{
		"nothing is protected": {
			world{snapshots: []runtime.Object{fixture.Snapshot("s").Obj()}},
			map[string]int{}, map[string]int{"list volumesnapshots": 1},
		},
		"all are in use": {
			world{cached: cacheOf{fixture.Claim("c").FromSnapshot("s").Obj()}, snapshots: []runtime.Object{protectedSnapshot().Obj()}},
			map[string]int{}, map[string]int{"list volumesnapshots": 1},
		},
		"two are left over": {
			world{snapshots: []runtime.Object{protectedSnapshot().Obj(), other, content(driver)}},
			map[string]int{"list persistentvolumeclaims default": 1, "list persistentvolumeclaims other": 1},
			map[string]int{
				"list volumesnapshots": 1, "get volumesnapshotcontents": 2, "get volumesnapshots default": 1, "get volumesnapshots other": 1,
				"update volumesnapshots default": 1, "update volumesnapshots other": 1,
			},
		},
		"claims may come from anywhere": {
			world{grants: noGrants, snapshots: []runtime.Object{protectedSnapshot().Obj(), content("other.test")}},
			map[string]int{"list persistentvolumeclaims": 1},
			map[string]int{"list volumesnapshots": 1, "get volumesnapshots default": 1, "get volumesnapshotcontents": 1},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := tc.controller(t)
			if err := c.sweep(t.Context(), t.Context()); err != nil {
				t.Fatal(err)
			}
			if got, want := fmt.Sprint(requests(&tc.client.Fake)), fmt.Sprint(tc.wantClaims); got != want {
				t.Errorf("requests about claims %s, want %s", got, want)
			}
			if got, want := fmt.Sprint(requests(&tc.snap.Fake)), fmt.Sprint(tc.wantSnapshots); got != want {
				t.Errorf("requests about snapshots %s, want %s", got, want)
			}
		})
	}
}

func TestNewChecksItsConfig(t *testing.T) {
	t.Parallel()
	_, err := New(Config{})
	for _, want := range []string{"snapshotprotect", "Claims", "Driver", "Interval"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v does not mention %q", err, want)
		}
	}
}

func TestAFailedReadKeepsTheFinalizer(t *testing.T) {
	t.Parallel()
	broken, unread := errors.New("broken"), errors.New("grants are not in sync")
	for name, tc := range map[string]struct {
		prepare func(w *world)
		want    error
	}{
		"of the grants, for a claim of the cache": {func(w *world) {
			w.cached[0] = fixture.Claim("c").Namespace("other").FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, "default", "s").Obj()
		}, unread},
		"of the grants, for a claim that the cache has not yet": {func(w *world) {
			claim := fixture.Claim("c").Namespace("other").FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, "default", "s").Obj()
			if err := w.client.Tracker().Add(claim); err != nil {
				panic(err)
			}
		}, unread},
		"of the snapshots": {func(w *world) { fail(&w.snap.Fake, "list", "volumesnapshots", broken) }, broken},
		"of the claims":    {func(w *world) { fail(&w.client.Fake, "list", "persistentvolumeclaims", broken) }, broken},
		"of a content":     {func(w *world) { fail(&w.snap.Fake, "get", "volumesnapshotcontents", broken) }, broken},
		"of the snapshot":  {func(w *world) { fail(&w.snap.Fake, "get", "volumesnapshots", broken) }, broken},
		"of a content, forbidden": {func(w *world) {
			fail(&w.snap.Fake, "get", "volumesnapshotcontents", apierrors.NewForbidden(schema.GroupResource{}, "content", broken))
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{
				cached:    cacheOf{fixture.Claim("c").Obj()},
				snapshots: []runtime.Object{protectedSnapshot().Obj(), content(driver)},
				grants:    func(string) ([]*gatewayv1beta1.ReferenceGrant, error) { return nil, unread },
			}
			c := w.controller(t)
			tc.prepare(w)
			err := c.sweep(t.Context(), t.Context())
			if err == nil || (tc.want != nil && !errors.Is(err, tc.want)) {
				t.Errorf("error %v, want %v", err, tc.want)
			}
			if got := w.stripped(t); len(got) != 0 {
				t.Errorf("stripped %v", got)
			}
		})
	}
}

// others are snapshots that nobody uses, one of each namespace.
func others(namespaces ...string) []runtime.Object {
	objects := []runtime.Object{content(driver)}
	for _, namespace := range namespaces {
		objects = append(objects, fixture.Snapshot("s").Namespace(namespace).UID(namespace).
			Finalizer("a", wellknown.FinalizerSnapshotSource, foreign).Ready("content", "1Gi").Obj())
	}
	return objects
}

// An error of one snapshot is reported and does not affect the others.
func TestErrorsOfOneSnapshot(t *testing.T) {
	t.Parallel()
	snapshots := schema.GroupResource{Group: wellknown.GroupSnapshot, Resource: "volumesnapshots"}
	ofB := func(action clienttesting.Action) bool { return action.GetNamespace() == "b" }
	for name, tc := range map[string]struct {
		verb, resource string
		on             func(action clienttesting.Action) bool
		err            error
		claims         bool // the client of claims fails, not that of snapshots
	}{
		"a webhook refuses the update":     {verb: "update", resource: "volumesnapshots", on: ofB, err: apierrors.NewForbidden(snapshots, "s", errors.New("denied by policy"))},
		"a webhook is away":                {verb: "update", resource: "volumesnapshots", on: ofB, err: apierrors.NewInternalError(errors.New("failed calling webhook"))},
		"it is invalid by a later schema":  {verb: "update", resource: "volumesnapshots", on: ofB, err: apierrors.NewInvalid(schema.GroupKind{Kind: "VolumeSnapshot"}, "s", nil)},
		"it cannot be read":                {verb: "get", resource: "volumesnapshots", on: ofB, err: errors.New("broken")},
		"the claims around cannot be read": {verb: "list", resource: "persistentvolumeclaims", on: ofB, err: errors.New("broken"), claims: true},
		"its content has an impossible name": {
			verb: "get", resource: "volumesnapshotcontents", err: errors.New(`invalid resource name "x/y": [may not contain '/']`),
			on: func(action clienttesting.Action) bool { return action.(clienttesting.GetAction).GetName() == "x/y" },
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{snapshots: others("a", "b", "c")}
			w.snapshots[2].(*snapv1.VolumeSnapshot).Status.BoundVolumeSnapshotContentName = nil
			w.snapshots[2].(*snapv1.VolumeSnapshot).Spec.Source.VolumeSnapshotContentName = new("content")
			if strings.Contains(tc.resource, "contents") {
				w.snapshots[2].(*snapv1.VolumeSnapshot).Spec.Source.VolumeSnapshotContentName = new("x/y")
			}
			c := w.controller(t)
			client := &w.snap.Fake
			if tc.claims {
				client = &w.client.Fake
			}
			client.PrependReactor(tc.verb, tc.resource, func(action clienttesting.Action) (bool, runtime.Object, error) {
				return tc.on(action), nil, tc.err
			})
			err := c.sweep(t.Context(), t.Context())
			if err == nil || !strings.Contains(err.Error(), tc.err.Error()) {
				t.Errorf("error %v, want %v", err, tc.err)
			}
			if got := w.protectedIn(t); !slices.Equal(got, []string{"b"}) {
				t.Errorf("still protected: namespaces %v, want b", got)
			}
		})
	}
}

// protectedIn returns the namespaces whose snapshot has our finalizer.
func (w *world) protectedIn(t *testing.T) []string {
	t.Helper()
	list, err := w.snap.SnapshotV1().VolumeSnapshots("").List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	var namespaces []string
	for i := range list.Items {
		if slices.Contains(list.Items[i].Finalizers, wellknown.FinalizerSnapshotSource) {
			namespaces = append(namespaces, list.Items[i].Namespace)
		}
	}
	slices.Sort(namespaces)
	return namespaces
}

// The snapshots that have arrived are processed.
func TestListBreaksOff(t *testing.T) {
	t.Parallel()
	w := &world{snapshots: others("a", "b"), cutOff: 10}
	if err := w.controller(t).sweep(t.Context(), t.Context()); err == nil {
		t.Error("the sweep has not noticed that the list is incomplete")
	}
	if got := w.stripped(t); len(got) != 1 {
		t.Errorf("stripped %v, want the one that has arrived", got)
	}
}

// A claim that uses a snapshot counts although the use by another claim cannot be determined.
func TestUsage(t *testing.T) {
	t.Parallel()
	unread := errors.New("not in sync")
	grants := func(string) ([]*gatewayv1beta1.ReferenceGrant, error) { return nil, unread }
	own := *fixture.Claim("c").FromSnapshot("s").Obj()
	abroad := *fixture.Claim("c").Namespace("other").FromAbroad(wellknown.GroupSnapshot, wellknown.KindSnapshot, "default", "s").Obj()
	none := *fixture.Claim("d").Obj()
	key := source.SnapshotKey("default", "s")
	for name, tc := range map[string]struct {
		claims []corev1.PersistentVolumeClaim
		want   string
	}{
		"nobody":                   {nil, "map[]"},
		"without a source":         {[]corev1.PersistentVolumeClaim{none}, "map[]"},
		"one uses it":              {[]corev1.PersistentVolumeClaim{none, own}, "map[" + key + ":<nil>]"},
		"one uses it, one may":     {[]corev1.PersistentVolumeClaim{own, abroad}, "map[" + key + ":<nil>]"},
		"one may, one uses it":     {[]corev1.PersistentVolumeClaim{abroad, own}, "map[" + key + ":<nil>]"},
		"one may and nobody knows": {[]corev1.PersistentVolumeClaim{abroad}, "map[" + key + ":PVC other/c might be using VolumeSnapshot default/s: not in sync]"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			used := usage{}
			for i := range tc.claims {
				used.add(&tc.claims[i], grants)
			}
			if got := fmt.Sprint(used); got != tc.want {
				t.Errorf("%s, want %s", got, tc.want)
			}
		})
	}
}

// panicking is a cache that panics for one key.
type panicking string

func (p panicking) ClaimsBySource(key string) []*corev1.PersistentVolumeClaim {
	if key == string(p) {
		panic("an index")
	}
	return nil
}

// A snapshot whose check panics keeps its finalizer. The others are processed.
func TestPanicOfASnapshot(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(w *world, c *Controller){
		"in the cache of claims": func(_ *world, c *Controller) { c.cfg.Claims = panicking(source.SnapshotKey("b", "s")) },
		"while claims are listed": func(w *world, _ *Controller) {
			w.client.PrependReactor("list", "persistentvolumeclaims", panicIn("b"))
		},
		"while it is written": func(w *world, _ *Controller) { w.snap.PrependReactor("get", "volumesnapshots", panicIn("b")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{snapshots: others("a", "b", "c")}
			c := w.controller(t)
			prepare(w, c)
			if err := c.sweep(t.Context(), t.Context()); err == nil {
				t.Error("no error, want the panic")
			}
			if got := w.protectedIn(t); !slices.Equal(got, []string{"b"}) {
				t.Errorf("still protected: namespaces %v, want b", got)
			}
		})
	}
}

// panicIn returns a reaction that panics for one namespace.
func panicIn(namespace string) clienttesting.ReactionFunc {
	return func(action clienttesting.Action) (bool, runtime.Object, error) {
		if action.GetNamespace() == namespace {
			panic("namespace " + namespace)
		}
		return false, nil, nil
	}
}
