package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	"k8s.io/client-go/rest"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/client-go/tools/cache"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// running returns synced informers over these objects.
func running(t *testing.T, cfg InformersConfig, objects ...runtime.Object) (*Informers, *fake.Clientset) {
	t.Helper()
	client := fake.NewClientset(objects...)
	cfg.Client, cfg.Driver = client, testDriver
	informers, err := NewInformers(cfg)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { informers.Run(ctx); close(ended) }()
	t.Cleanup(func() { cancel(); <-ended })
	if err := informers.WaitForSync(ctx); err != nil {
		t.Fatal(err)
	}
	return informers, client
}

func claimFrom(namespace, name string, ref *corev1.TypedObjectReference, provisioner string) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		Namespace: namespace, Name: name, UID: uidOf(namespace, name),
		Annotations: map[string]string{wellknown.AnnStorageProvisioner: provisioner},
		Spec:        corev1.PersistentVolumeClaimSpec{DataSourceRef: ref},
	}
}

func TestUnboundClaims(t *testing.T) {
	t.Parallel()
	old, bound := claimFrom("z", "old", nil, testDriver), claimFrom("a", "bound", nil, testDriver)
	old.CreationTimestamp.Time, bound.Spec.VolumeName = time.Unix(1000, 0), "pv"
	young := []runtime.Object{claimFrom("b", "second", nil, testDriver), claimFrom("a", "first", nil, testDriver)}
	for _, obj := range young {
		obj.(*corev1.PersistentVolumeClaim).CreationTimestamp.Time = time.Unix(2000, 0) //nolint:forcetypeassert // made above
	}
	informers, _ := running(t, InformersConfig{}, append(young, old, bound, claimFrom("a", "foreign", nil, "other.test"))...)
	var names []string
	for _, claim := range informers.UnboundClaims() {
		names = append(names, claim.Name)
	}
	if diff := cmp.Diff([]string{"old", "first", "second"}, names); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestReadingTheCaches(t *testing.T) {
	t.Parallel()
	there, volume := "there", "pv-1"
	ref := &corev1.TypedObjectReference{Kind: wellknown.KindClaim, Name: "origin", Namespace: &there}
	attachment := func(name, pv string) *storagev1.VolumeAttachment {
		return &storagev1.VolumeAttachment{
			Name: name,
			Spec: storagev1.VolumeAttachmentSpec{Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: &pv}},
		}
	}
	inline := &storagev1.VolumeAttachment{Name: "inline"}
	informers, _ := running(t, InformersConfig{Attachments: true},
		claimFrom("b", "ours", ref, testDriver), claimFrom("a", "foreign", ref, "other.test"), claimFrom("a", "plain", nil, "other.test"),
		fullPV("other.test"), &corev1.PersistentVolume{Name: volume},
		&storagev1.StorageClass{Name: "slow"}, &storagev1.StorageClass{Name: "fast"},
		attachment("x", volume), attachment("y", volume), attachment("z", "pv-2"), inline)

	clones := informers.ClaimsBySource(source.ClaimKey("there", "origin"))
	if len(clones) != 2 || clones[0].Name != "foreign" || clones[1].Name != "ours" {
		t.Errorf("clones of the source: %v, want foreign and ours", clones)
	}
	if got := informers.ClaimsBySource(source.ClaimKey("there", "other")); len(got) != 0 {
		t.Errorf("clones of another source: %v", got)
	}
	for name, want := range map[string]bool{"b/ours": true, "a/foreign": true, "a/plain": false} {
		namespace, name, _ := strings.Cut(name, "/")
		if got := informers.ClaimByUID(uidOf(namespace, name)); (got != nil) != want || (want && got.Name != name) {
			t.Errorf("claim %s by UID: %v, want one: %v", name, got, want)
		}
		if got := informers.Claim(namespace, name); got == nil || got.Name != name {
			t.Errorf("claim %s by name: %v", name, got)
		}
	}
	if informers.Claim("a", "nowhere") != nil || informers.PV("nowhere") != nil || informers.Class("nowhere") != nil || informers.ClaimByUID("x") != nil {
		t.Error("what is not there was found")
	}
	if pv := informers.PV("pvc-a1b2"); pv == nil || pv.Spec.ClaimRef.UID != "a1b2" {
		t.Errorf("PersistentVolume of another driver: %v", pv)
	}
	if classes := informers.Classes(); len(classes) != 2 || classes[0].Name != "fast" || informers.Class("slow") == nil {
		t.Errorf("classes: %v", classes)
	}
	if got := informers.AttachmentsOf(volume); len(got) != 2 {
		t.Errorf("attachments: %v, want x and y", got)
	}
}

// PVsByHandle finds PersistentVolumes with any volume source and provisioner.
func TestPVsByHandle(t *testing.T) {
	t.Parallel()
	csi := func(name, driver, handle string) *corev1.PersistentVolume {
		pv := &corev1.PersistentVolume{Name: name}
		pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: driver, VolumeHandle: handle}
		return pv
	}
	disk := &corev1.PersistentVolume{Name: "static-disk"} // names no driver
	disk.Spec.GCEPersistentDisk = &corev1.GCEPersistentDiskVolumeSource{PDName: "h"}
	others := csi("others", testDriver, "h")
	others.Annotations = map[string]string{wellknown.AnnProvisionedBy: "other.test"}
	objects := []runtime.Object{csi("b", testDriver, "h"), others, csi("foreign", "other.test", "h"), csi("c", testDriver, "other"), disk}
	names := func(i *Informers, handle string) (names []string) {
		for _, pv := range i.PVsByHandle(handle) {
			names = append(names, pv.Name)
		}
		return names
	}
	plain, _ := running(t, InformersConfig{}, objects...)
	if diff := cmp.Diff([]string{"b", "others"}, names(plain, "h")); diff != "" {
		t.Errorf("by default (-want +got):\n%s", diff)
	}
	translating, _ := running(t, InformersConfig{Handle: func(pv *corev1.PersistentVolume) string {
		switch {
		case pv.Spec.GCEPersistentDisk != nil:
			return pv.Spec.GCEPersistentDisk.PDName
		case pv.Spec.CSI != nil && pv.Spec.CSI.Driver == testDriver:
			return pv.Spec.CSI.VolumeHandle
		}
		return ""
	}}, objects...)
	if diff := cmp.Diff([]string{"b", "others", "static-disk"}, names(translating, "h")); diff != "" {
		t.Errorf("with a translation (-want +got):\n%s", diff)
	}
	if got := names(translating, ""); got != nil {
		t.Errorf("without a handle: %v", got)
	}
}

// Without Attachments, VolumeAttachments are not read.
func TestAttachmentsAreOptional(t *testing.T) {
	t.Parallel()
	informers, client := running(t, InformersConfig{})
	for _, action := range client.Actions() {
		if action.GetResource().Resource == "volumeattachments" {
			t.Errorf("request %v", action)
		}
	}
	if got := informers.AttachmentsOf("pv"); got != nil {
		t.Errorf("attachments: %v", got)
	}
	if synced, err := informers.OnAttachment(nil); err != nil || !synced() {
		t.Errorf("synced: %v, %v", synced(), err)
	}
}

// The handler is not called for irrelevant claims of other drivers, until an update makes them relevant.
func TestHandlersSkipIrrelevantClaims(t *testing.T) {
	t.Parallel()
	informers, client := running(t, InformersConfig{}, claimFrom("a", "ours", nil, testDriver), claimFrom("a", "plain", nil, "other.test"))
	seen := make(chan string, 10)
	synced, err := informers.OnClaim(func(before, after *corev1.PersistentVolumeClaim) {
		switch {
		case before == nil:
			seen <- "+" + after.Name
		case after == nil:
			seen <- "-" + before.Name
		default:
			seen <- "~" + after.Name
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	await.Until(t, "the handler has synced", synced)
	claims := client.CoreV1().PersistentVolumeClaims("a")
	plain := claimFrom("a", "plain", nil, "other.test")
	plain.Labels = map[string]string{"x": "y"}
	var errs []error
	update := func(claim *corev1.PersistentVolumeClaim) {
		_, err := claims.Update(t.Context(), claim, metav1.UpdateOptions{})
		errs = append(errs, err)
	}
	update(plain)
	update(claimFrom("a", "plain", nil, testDriver))
	update(claimFrom("a", "plain", nil, "other.test"))
	errs = append(errs, claims.Delete(t.Context(), "plain", metav1.DeleteOptions{}), claims.Delete(t.Context(), "ours", metav1.DeleteOptions{}))
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"+ours", "~plain", "~plain", "-ours"} {
		if got := <-seen; got != want {
			t.Errorf("handler saw %s, want %s", got, want)
		}
	}
}

func TestHandlersGetDeletedFinalStateUnknown(t *testing.T) {
	t.Parallel()
	c, err := NewCache(CacheConfig{
		Name: "persistentvolumeclaims", Example: &corev1.PersistentVolumeClaim{},
		List: fakeList, Watch: fakeWatch,
	})
	if err != nil {
		t.Fatal(err)
	}
	captured := &capture{SharedIndexInformer: c.SharedIndexInformer}
	c.SharedIndexInformer = captured
	var gone []string
	if _, err := register(c, asClaim, isIrrelevantClaim, func(before, _ *corev1.PersistentVolumeClaim) { gone = append(gone, before.Name) }); err != nil {
		t.Fatal(err)
	}
	trim := newTrimmer(testDriver, "")
	for _, obj := range []any{
		mustTrim(t, trim.claim, claimFrom("a", "ours", nil, testDriver)),
		mustTrim(t, trim.claim, claimFrom("a", "clone", &corev1.TypedObjectReference{Kind: wellknown.KindClaim, Name: "o"}, "other.test")),
		mustTrim(t, trim.claim, claimFrom("a", "plain", nil, "other.test")),
		nil,
		&corev1.Pod{},
	} {
		captured.handler.OnDelete(cache.DeletedFinalStateUnknown{Key: "a/b", Obj: obj})
	}
	if want := []string{"ours", "clone"}; !slices.Equal(gone, want) {
		t.Errorf("handler saw %v go, want %v", gone, want)
	}
}

type capture struct {
	cache.SharedIndexInformer
	handler cache.ResourceEventHandler
}

func (c *capture) AddEventHandler(handler cache.ResourceEventHandler) (cache.ResourceEventHandlerRegistration, error) {
	c.handler = handler
	return c.SharedIndexInformer.AddEventHandler(handler)
}

// A cache that is not in sync is logged every 30 seconds, with the reason and the missing right.
func TestWaitForSyncReportsMissingCaches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset()
		var tries atomic.Int32
		client.PrependReactor("list", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			tries.Add(1)
			return true, nil, apierrors.NewForbidden(schema.GroupResource{Resource: "persistentvolumes"}, "", errors.New("no rule"))
		})
		informers, err := NewInformers(InformersConfig{Client: client, Driver: testDriver})
		if err != nil {
			t.Fatal(err)
		}
		informers.Require("csinodes.storage.k8s.io", func() bool { return false }, func() error { return nil })
		ctx, log := logged(t, 0)
		ctx, cancel := context.WithCancelCause(ctx)
		ended := make(chan struct{})
		go func() { informers.Run(ctx); close(ended) }()
		waited := make(chan error)
		go func() { waited <- informers.WaitForSync(ctx) }()
		time.Sleep(95 * time.Second)
		stopped := errors.New("stopped")
		cancel(stopped)
		err = <-waited
		<-ended
		if !errors.Is(err, stopped) || informers.Synced() {
			t.Errorf("error %v, want %v", err, stopped)
		}
		if got := strings.Count(log(), "Caches are not in sync"); got != 3 {
			t.Errorf("reported %d times in 95 s, want 3:\n%s", got, log())
		}
		for _, want := range []string{"persistentvolumes: ", "no rule", "list and watch on persistentvolumes", "csinodes.storage.k8s.io"} {
			if !strings.Contains(log(), want) || !strings.Contains(err.Error(), want) {
				t.Errorf("log or error does not mention %q:\n%s\n%v", want, log(), err)
			}
		}
		if strings.Contains(err.Error(), "storageclasses") {
			t.Errorf("a cache that is in sync is reported: %v", err)
		}
		// Not every failed attempt is logged.
		if got := strings.Count(log(), "Watch failed"); got < 2 || got > 4 || got >= int(tries.Load()) {
			t.Errorf("the failing watch is logged %d times in 95 s and %d tries, want about every 30 s:\n%s", got, tries.Load(), log())
		}
	})
}

func TestNewInformersNeedsADriver(t *testing.T) {
	t.Parallel()
	if _, err := NewInformers(InformersConfig{Client: fake.NewClientset()}); err == nil {
		t.Error("no driver was accepted")
	}
	if _, err := NewInformers(InformersConfig{Driver: testDriver}); err == nil {
		t.Error("no client was accepted")
	}
	if _, err := NewCache(CacheConfig{Name: "x"}); err == nil {
		t.Error("a cache without List was accepted")
	}
}

func TestRefusedNamesTheMissingRight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		client := fake.NewClientset()
		refuse := func(resource string, err error) {
			client.PrependReactor("list", resource, func(clienttesting.Action) (bool, runtime.Object, error) { return true, nil, err })
		}
		refuse("persistentvolumes", apierrors.NewForbidden(schema.GroupResource{Resource: "persistentvolumes"}, "", errors.New("no rule")))
		refuse("storageclasses", apierrors.NewInternalError(errors.New("in trouble"))) // that may pass
		informers, err := NewInformers(InformersConfig{Client: client, Driver: testDriver})
		if err != nil {
			t.Fatal(err)
		}
		if err := informers.Refused(); err != nil {
			t.Errorf("before anything was asked: %v", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { informers.Run(ctx); close(ended) }()
		time.Sleep(time.Second)
		err = informers.Refused()
		cancel()
		<-ended
		if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "list and watch on persistentvolumes") || strings.Contains(err.Error(), "storageclasses") {
			t.Errorf("error %v, want one about persistentvolumes alone", err)
		}
	})
}

// During its backoff, a reflector does not notice the end of its context.
func TestInformersEndSoonWhileTheAPIServerIsAway(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		var stopped time.Time
		server := fixture.Away("persistentvolumeclaims", func() { stopped = time.Now(); cancel() })
		client, err := kubernetes.NewForConfig(&rest.Config{Host: "http://away", Transport: server})
		if err != nil {
			t.Fatal(err)
		}
		informers, err := NewInformers(InformersConfig{Client: client, Driver: testDriver})
		if err != nil {
			t.Fatal(err)
		}
		informers.Run(ctx)
		if took := time.Since(stopped); took > time.Second {
			t.Errorf("took %s to stop", took)
		}
		time.Sleep(time.Hour) // until what was left behind has noticed
	})
}

func TestGrantsThatAreNotWatchedAreAnError(t *testing.T) {
	t.Parallel()
	informers, _ := running(t, InformersConfig{})
	if _, err := informers.Grants("ns"); err == nil || !strings.Contains(err.Error(), "CrossNamespaceVolumeDataSource") {
		t.Errorf("error %v does not name the gate", err)
	}
}

// fakeGrants has a ReferenceGrant in each of two namespaces. It calls beforeList for each list, which fails with that error.
type fakeGrants struct{ beforeList func() error }

func (f fakeGrants) List(context.Context, metav1.ListOptions) (*gatewayv1beta1.ReferenceGrantList, error) {
	if err := f.beforeList(); err != nil {
		return nil, err
	}
	return &gatewayv1beta1.ReferenceGrantList{Items: []gatewayv1beta1.ReferenceGrant{
		{Namespace: "ns", Name: "g"},
		{Namespace: "other", Name: "g"},
	}}, nil
}

func (fakeGrants) Watch(context.Context, metav1.ListOptions) (watch.Interface, error) {
	return watch.NewFake(), nil
}

func (fakeGrants) IsWatchListSemanticsUnSupported() bool { return true }

// WaitForSync waits for ReferenceGrants, so that no claim fails because its grant has not been read yet.
func TestGrantsAreReadBeforeWorkBegins(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		grants := fakeGrants{beforeList: func() error {
			time.Sleep(10 * time.Second)
			return nil
		}}
		informers, err := NewInformers(InformersConfig{Client: fake.NewClientset(), Driver: testDriver, Grants: grants})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() { informers.Run(ctx); close(ended) }()
		defer func() { cancel(); <-ended }()
		if err := informers.WaitForSync(ctx); err != nil {
			t.Fatal(err)
		}
		if grants, err := informers.Grants("ns"); err != nil || len(grants) != 1 {
			t.Errorf("grants %v, %v when work begins, want one", grants, err)
		}
	})
}

// Without the CRD of ReferenceGrants everything else works, and the problem is logged. After the CRD is installed, the grants are
// read.
func TestGrantsWithCRDInstalledLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var served atomic.Bool
		grants := fakeGrants{beforeList: func() error {
			if served.Load() {
				return nil
			}
			return apierrors.NewNotFound(schema.GroupResource{Resource: "referencegrants"}, "")
		}}
		informers, err := NewInformers(InformersConfig{Client: fake.NewClientset(), Driver: testDriver, Grants: grants})
		if err != nil {
			t.Fatal(err)
		}
		ctx, log := logged(t, 0)
		ctx, cancel := context.WithCancel(ctx)
		ended := make(chan struct{})
		go func() { informers.Run(ctx); close(ended) }()
		defer func() { cancel(); <-ended }()
		if err := informers.WaitForSync(ctx); err != nil || !informers.Synced() {
			t.Fatalf("the other caches wait for grants: %v", err)
		}
		if grants, err := informers.Grants("ns"); !apierrors.IsNotFound(err) {
			t.Errorf("grants %v, error %v before anything could be read", grants, err)
		}
		time.Sleep(11 * time.Minute)
		if grants, err := informers.Grants("ns"); !apierrors.IsNotFound(err) {
			t.Errorf("grants %v, error %v, want what the watch fails with", grants, err)
		}
		if got := strings.Count(log(), "ReferenceGrants cannot be read"); got != 3 {
			t.Errorf("said %d times in 11 minutes, want after 30 s and then every 5 minutes:\n%s", got, log())
		}
		for _, want := range []string{"referencegrants.gateway.networking.k8s.io: install its CRD", "CrossNamespaceVolumeDataSource=false"} {
			if !strings.Contains(log(), want) {
				t.Errorf("the log does not mention %q:\n%s", want, log())
			}
		}
		served.Store(true)
		time.Sleep(2 * time.Minute)
		if grants, err := informers.Grants("ns"); err != nil || len(grants) != 1 {
			t.Errorf("grants %v, %v, want one", grants, err)
		}
		if !strings.Contains(log(), "work now") {
			t.Errorf("the log does not say that it works:\n%s", log())
		}
	})
}
