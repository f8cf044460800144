package provisioner

import (
	"context"
	goruntime "runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// caches are the informers of production, so that tests see trimmed objects, filtered events and resyncs. The apiServer
// feeds their watches, and its mu guards the fields. They outlive the instances of a test.
type caches struct {
	*cluster.Informers
	watches  map[string]*watch.FakeWatcher // by resource
	shown    map[string]metav1.Object      // what the watches have sent
	behind   []change                      // what they have not sent yet
	lagging  bool                          // they send nothing
	old      bool                          // the caches have not caught up since the start of the process
	instance atomic.Int32                  // the number of the one whose handlers are called
	held     map[string][]func()           // calls of handlers, by resource; nil while they are made at once
}

const resync = 15 * time.Minute // as in production

var watched = []string{"storageclasses", "volumeattachments", "persistentvolumes", "persistentvolumeclaims"}

// change is a new version of an object; nil for its deletion.
type change struct {
	key string
	now metav1.Object
}

// startCaches runs the informers until the end of the test.
func (a *apiServer) startCaches(tb testing.TB, s setup) {
	tb.Helper()
	client := fake.NewSimpleClientset() //nolint:staticcheck // NewClientset takes long, for server-side apply
	a.shown, a.watches = map[string]metav1.Object{}, map[string]*watch.FakeWatcher{}
	for _, resource := range watched {
		a.watches[resource] = watch.NewFake()
		client.PrependWatchReactor(resource, clienttesting.DefaultWatchReactor(a.watches[resource], nil))
	}
	var err error
	a.Informers, err = cluster.NewInformers(cluster.InformersConfig{
		Client: client, Driver: s.Settings.Driver, InTree: s.Settings.InTree, Attachments: true, Resync: resync,
		Handle: provisioning.HandleOf(s.Settings.Driver, s.Translator),
	})
	if err == nil {
		err = a.IndexPVsByClaim(s.Settings.IsEarlierName)
	}
	if err != nil {
		tb.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.WithoutCancel(tb.Context())) // other clean-ups still write
	var running sync.WaitGroup
	running.Go(func() { a.Run(ctx) })
	tb.Cleanup(func() { stop(); running.Wait() })
	yieldUntil(a.Synced)
}

// yieldUntil waits for other goroutines without letting the time of the bubble pass. Unlike synctest.Wait, any
// goroutine may call it.
func yieldUntil(done func() bool) {
	for !done() {
		goruntime.Gosched()
	}
}

// changed passes a write on to the caches. The caller holds mu.
func (a *apiServer) changed(object fakeapi.Object, removed bool) {
	c := change{key: keyOf(object)}
	if !removed {
		c.now = object
	}
	a.behind = append(a.behind, c)
	if !a.lagging {
		a.catchUp()
	}
}

// show sends a change to its cache, and returns when that has it: changes of different resources keep their order.
func (a *apiServer) show(c change) {
	resource, _, _ := splitKey(c.key)
	watcher, before := a.watches[resource.Resource], a.shown[c.key]
	event, object := watch.Modified, c.now
	switch {
	case watcher == nil, before == nil && c.now == nil:
		return
	case c.now == nil:
		event, object = watch.Deleted, before
	case before == nil:
		event = watch.Added
	}
	a.shown[c.key] = c.now
	watcher.Action(event, clone(object))
	yieldUntil(func() bool { return a.isCached(object) == (c.now != nil) })
}

// isCached reports whether the cache has this version of the object.
func (a *apiServer) isCached(object metav1.Object) bool {
	version := object.GetResourceVersion()
	switch object := object.(type) {
	case *corev1.PersistentVolumeClaim:
		cached := a.Claim(object.Namespace, object.Name)
		return cached != nil && cached.ResourceVersion == version
	case *corev1.PersistentVolume:
		cached := a.PV(object.Name)
		return cached != nil && cached.ResourceVersion == version
	case *storagev1.VolumeAttachment:
		return slices.ContainsFunc(a.AttachmentsOf(*object.Spec.Source.PersistentVolumeName),
			func(cached *storagev1.VolumeAttachment) bool { return cached.ResourceVersion == version })
	}
	cached := a.Class(object.GetName())
	return cached != nil && cached.ResourceVersion == version
}

// catchUp updates the caches. The caller holds mu.
func (a *apiServer) catchUp() {
	for _, c := range a.behind {
		a.show(c)
	}
	a.behind = nil
}

// showNext gives the lagging caches one more change.
func (a *apiServer) showNext() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.show(a.behind[0])
	a.behind = a.behind[1:]
}

// tellAgain sends an update that changes nothing to the cache of an object, also if that lags.
func (a *apiServer) tellAgain(key string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	object := clone(a.shown[key])
	object.SetResourceVersion(object.GetResourceVersion() + "0")
	a.show(change{key, object})
}

// vanish removes an object whatever its finalizers, also from a lagging cache.
func (a *apiServer) vanish(key string) {
	a.vanishUnseen(key)
	a.mu.Lock()
	defer a.mu.Unlock()
	a.show(change{key: key})
}

// vanishUnseen removes an object, if it exists, without an event for the caches.
func (a *apiServer) vanishUnseen(key string) {
	a.unseen(func() { _ = a.server.Tracker().Delete(splitKey(key)) })
}

// putUnseen creates or replaces an object without an event for the caches.
func (a *apiServer) putUnseen(object metav1.Object) { a.unseen(func() { a.store(object) }) }

func (a *apiServer) unseen(write func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	lagging, behind := a.lagging, a.behind
	a.lagging = true
	write()
	a.lagging, a.behind = lagging, behind
}

// lag stops the updates of the caches, or resumes them.
func (a *apiServer) lag(standStill bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.lagging = standStill
	if !standStill {
		a.catchUp()
	}
}

// Grants returns none; see cacheWithGrants.
func (a *apiServer) Grants(string) ([]*gatewayv1beta1.ReferenceGrant, error) { return nil, nil }

// CaughtUp returns false while the caches may be older than the start of the process.
func (a *apiServer) CaughtUp(cluster.Resource) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return !a.old
}

func (a *apiServer) setOld(old bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.old = old
}

// fallBehind stops the updates of the caches, as for a standby whose watches fail. The caches of the next process are
// outdated until catchUpAtLast is called.
func (a *apiServer) fallBehind() {
	a.lag(true)
	a.setOld(true)
}

// catchUpAtLast updates the caches after fallBehind.
func (a *apiServer) catchUpAtLast() {
	a.lag(false)
	a.setOld(false)
}

// deliverDuring lets the handlers run during wait, and holds their calls back afterwards. So the controllers never react
// in the middle of the steps that a test takes between two waits, and learn of a class before its claims.
func (a *apiServer) deliverDuring(wait func()) {
	synctest.Wait() // until the informers have passed on what they have
	held := a.hold(nil)
	for _, resource := range watched {
		for _, call := range held[resource] {
			call()
		}
	}
	wait()
	a.hold(map[string][]func(){})
}

func (a *apiServer) hold(next map[string][]func()) (held map[string][]func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	held, a.held = a.held, next
	return held
}

// detach silences the handlers, like the end of the process.
func (a *apiServer) detach() { a.instance.Add(1) }

// listen registers a handler of the running instance, and returns when it has got the existing objects.
func listen[T metav1.Object](
	a *apiServer, resource string, on func(cluster.Handler[T]) (func() bool, error), handler cluster.Handler[T],
) (func() bool, error) {
	instance := a.instance.Load()
	synced, err := on(func(old, now T) {
		call := func() {
			if a.instance.Load() == instance {
				handler(old, now)
			}
		}
		a.mu.Lock()
		held := a.held != nil
		if held {
			a.held[resource] = append(a.held[resource], call)
		}
		a.mu.Unlock()
		if !held {
			call()
		}
	})
	if err == nil {
		yieldUntil(synced)
	}
	return synced, err
}

func (a *apiServer) OnClaim(h cluster.Handler[*corev1.PersistentVolumeClaim]) (func() bool, error) {
	return listen(a, "persistentvolumeclaims", a.Informers.OnClaim, h)
}

func (a *apiServer) OnWaitingClaim(h cluster.Handler[*corev1.PersistentVolumeClaim]) (func() bool, error) {
	return listen(a, "persistentvolumeclaims", a.Informers.OnWaitingClaim, h)
}

func (a *apiServer) OnClaimChange(h cluster.Handler[*corev1.PersistentVolumeClaim]) (func() bool, error) {
	return listen(a, "persistentvolumeclaims", a.Informers.OnClaimChange, h)
}

func (a *apiServer) OnPV(h cluster.Handler[*corev1.PersistentVolume]) (func() bool, error) {
	return listen(a, "persistentvolumes", a.Informers.OnPV, h)
}

func (a *apiServer) OnClass(h cluster.Handler[*storagev1.StorageClass]) (func() bool, error) {
	return listen(a, "storageclasses", a.Informers.OnClass, h)
}

func (a *apiServer) OnAttachment(h cluster.Handler[*storagev1.VolumeAttachment]) (func() bool, error) {
	return listen(a, "volumeattachments", a.Informers.OnAttachment, h)
}

// The watches of the fake client have neither a history nor a timeout, so the caches count as recent.
// The deleter's own tests cover the check.
func (*apiServer) RecentAsOf() time.Time                        { return time.Now() }
func (*apiServer) AwaitRecent(context.Context, time.Time) error { return nil }
