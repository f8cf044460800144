package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/events"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// waitTimeout limits each wait in these tests.
const waitTimeout = time.Minute

// newClients returns clients with admin rights and without rate limits.
func newClients(t *testing.T) *cluster.Clients {
	t.Helper()
	unlimited := cluster.Limits{QPS: -1}
	created, err := cluster.NewClients(controlplane.Shared(t).Config(), cluster.ClientConfig{
		Version: "test", Provisioning: unlimited, Capacity: unlimited, Events: unlimited,
	})
	if err != nil {
		t.Fatal(err)
	}
	return created
}

// newNamespace creates a namespace and returns its name. PVs that mention the name are removed
// when the test ends.
func newNamespace(t *testing.T, client kubernetes.Interface) string {
	t.Helper()
	namespace := controlplane.Create(t, client.CoreV1().Namespaces().Create, &corev1.Namespace{GenerateName: "test-"})
	controlplane.Shared(t).CleanUpPVs(t, namespace.Name)
	return namespace.Name
}

// waitForServiceAccount waits until the namespace has its default service account, which pods and tokens need.
func waitForServiceAccount(t *testing.T, client kubernetes.Interface, ns string) {
	t.Helper()
	await.Until(t, "the default service account is there", func() bool {
		_, err := client.CoreV1().ServiceAccounts(ns).Get(t.Context(), "default", metav1.GetOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			t.Fatal(err)
		}
		return err == nil
	})
}

// startInformers returns running, synced informers for the driver.
func startInformers(t *testing.T, c *cluster.Clients, driver string) *cluster.Informers {
	t.Helper()
	return runInformers(t, cluster.InformersConfig{Client: c.Core, Driver: driver, Attachments: true, Grants: c.Grants})
}

func runInformers(t *testing.T, config cluster.InformersConfig) *cluster.Informers {
	t.Helper()
	i, err := cluster.NewInformers(config)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() { i.Run(ctx); close(ended) }()
	t.Cleanup(func() { cancel(); <-ended })
	if err := i.WaitForSync(ctx); err != nil {
		t.Fatal(err)
	}
	return i
}

func createClaim(t *testing.T, c *cluster.Clients, claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolumeClaim {
	t.Helper()
	return controlplane.Create(t, c.Core.CoreV1().PersistentVolumeClaims(claim.Namespace).Create, claim)
}

// The caches have the objects from before their start and later ones. Claims of the driver are complete, others are trimmed.
func TestCachesFollowTheAPIServer(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	driver := ns + ".driver"
	before := createClaim(t, c, fixture.Claim("before").Namespace(ns).For("other").FromClaim("origin").Obj())
	i := startInformers(t, c, driver)
	if got := i.Claim(ns, "before"); got == nil || got.UID != before.UID || len(got.Labels) != 0 {
		t.Errorf("claim from before the start: %v", got)
	}
	seen := make(chan string, 100)
	synced, err := i.OnClaim(func(old, new *corev1.PersistentVolumeClaim) {
		if claim := cmp.Or(new, old); claim.Namespace == ns {
			seen <- fmt.Sprintf("%s %v %v", claim.Name, old != nil, new != nil)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	await.Until(t, "handler synced", synced)
	ours := createClaim(t, c, fixture.Claim("ours").Namespace(ns).For(driver).Label("kept", "whole").FromClaim("origin").Obj())
	createClaim(t, c, fixture.Claim("plain").Namespace(ns).For("other").Obj())
	await.Until(t, "both clones indexed", func() bool { return len(i.ClaimsBySource(source.ClaimKey(ns, "origin"))) == 2 })
	await.Until(t, "plain claim cached", func() bool { return i.Claim(ns, "plain") != nil })
	if got := i.ClaimByUID(ours.UID); got == nil || got.Labels["kept"] != "whole" || len(got.ManagedFields) != 0 {
		t.Errorf("our claim: %v", got)
	}
	if err := c.Core.CoreV1().PersistentVolumeClaims(ns).Delete(t.Context(), "ours", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	await.Until(t, "our claim is deleted", func() bool {
		return i.ClaimByUID(ours.UID) == nil && len(i.ClaimsBySource(source.ClaimKey(ns, "origin"))) == 1
	})
	want := map[string]bool{"before false true": true, "ours false true": true, "ours true false": true}
	for len(want) > 0 {
		select {
		case got := <-seen:
			if strings.HasPrefix(got, "plain") {
				t.Errorf("handler was called for an unrelated claim: %s", got)
			}
			delete(want, got)
		case <-time.After(waitTimeout):
			t.Fatalf("handler did not see %v", want)
		}
	}
}

// NodeSelected returns the time that the API server recorded for the selected-node annotation. Other writes do not change it.
func TestNodeSelected(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	i := startInformers(t, c, ns+".driver")
	claim := createClaim(t, c, fixture.Claim("c").Namespace(ns).For(ns+".driver").Label("l", "0").Obj())
	claims := c.Core.CoreV1().PersistentVolumeClaims(ns)
	patch := func(manager, body string) *corev1.PersistentVolumeClaim {
		t.Helper()
		live, err := claims.Patch(t.Context(), "c", types.MergePatchType, []byte(body), metav1.PatchOptions{FieldManager: manager})
		if err != nil {
			t.Fatal(err)
		}
		return live
	}
	await.Until(t, "the claim is cached", func() bool { return i.ClaimByUID(claim.UID) != nil })
	if got := cluster.NodeSelected(i.ClaimByUID(claim.UID)); !got.IsZero() {
		t.Errorf("selected at %s before there was a node", got)
	}
	patch("scheduler", `{"metadata":{"annotations":{"`+wellknown.AnnSelectedNode+`":"n"}}}`)
	live := patch("other-manager", `{"metadata":{"labels":{"l":"1"}}}`)
	at := slices.IndexFunc(live.ManagedFields, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == "scheduler" })
	if at < 0 || live.ManagedFields[at].Time == nil {
		t.Fatalf("the API server recorded %v", live.ManagedFields)
	}
	await.Until(t, "both writes are cached", func() bool { return i.ClaimByUID(claim.UID).Labels["l"] == "1" })
	got := i.ClaimByUID(claim.UID)
	if selected := cluster.NodeSelected(got); !selected.Equal(live.ManagedFields[at].Time.Time) || len(got.ManagedFields) != 1 {
		t.Errorf("selected at %s, want %s; managed fields %v", selected, live.ManagedFields[at].Time, got.ManagedFields)
	}
	// Without the annotation there is no time.
	patch("other-manager", `{"metadata":{"annotations":{"`+wellknown.AnnSelectedNode+`":null}}}`)
	await.Until(t, "the node is removed", func() bool { return cluster.NodeSelected(i.ClaimByUID(claim.UID)).IsZero() })
}

// UpdateClaim keeps all fields of the live claim, although the cache trims them, and retries after conflicts.
func TestUpdateClaimKeepsOtherChanges(t *testing.T) {
	t.Parallel()
	const finalizer = "example.com/finalizer" // no controller of another test removes it
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	claim := createClaim(t, c, fixture.Claim("c").Namespace(ns).For("other").Annotation("users", "data").Label("l", "m").Obj())
	name := types.NamespacedName{Namespace: ns, Name: "c"}
	conflicted := false
	got, err := cluster.UpdateClaim(t.Context(), c.Core, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		if !conflicted {
			conflicted = true
			// UpdateClaim, because controllers of the cluster may write concurrently.
			if _, err := cluster.UpdateClaim(t.Context(), c.Core, name, claim.UID, func(other *corev1.PersistentVolumeClaim) bool {
				other.Annotations["meanwhile"] = "written"
				return true
			}); err != nil {
				t.Error(err)
			}
		}
		live.Finalizers, _ = cluster.AddFinalizer(live.Finalizers, finalizer)
		return true
	})
	if err != nil {
		t.Fatal(err)
	}
	if got.Annotations["users"] != "data" || got.Annotations["meanwhile"] != "written" || got.Labels["l"] != "m" ||
		!slices.Contains(got.Finalizers, finalizer) || len(got.Finalizers) != 2 {
		t.Errorf("claim after the write: %v", got.ObjectMeta)
	}
	_, err = cluster.UpdateClaim(t.Context(), c.Core, name, "another", func(*corev1.PersistentVolumeClaim) bool { return true })
	if !errors.Is(err, cluster.ErrGone) {
		t.Errorf("error %v for another UID, want %v", err, cluster.ErrGone)
	}
	// The API server rejects new finalizers on a terminating claim. That is not ErrGone.
	if err := c.Core.CoreV1().PersistentVolumeClaims(ns).Delete(t.Context(), "c", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	_, err = cluster.UpdateClaim(t.Context(), c.Core, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		live.Finalizers, _ = cluster.AddFinalizer(live.Finalizers, "example.com/another")
		return true
	})
	if !apierrors.IsInvalid(err) || errors.Is(err, cluster.ErrGone) {
		t.Errorf("error %v, want the error of the API server", err)
	}
	got, err = cluster.UpdateClaim(t.Context(), c.Core, name, claim.UID, func(live *corev1.PersistentVolumeClaim) bool {
		live.Finalizers, _ = cluster.RemoveFinalizer(live.Finalizers, finalizer)
		return true
	})
	if err != nil {
		t.Fatal(err, got)
	}
}

// PatchPVFinalizer changes one finalizer, checks the UID, and does not conflict with other writers.
func TestPatchPVFinalizer(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	name := newNamespace(t, c.Core) + "-pv"
	pvs := c.Core.CoreV1().PersistentVolumes()
	pv := controlplane.Create(t, pvs.Create, fixture.PV(name).Driver("driver").Class("other").Obj())
	finalizers := func() []string {
		live, err := pvs.Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		return slices.DeleteFunc(live.Finalizers, func(f string) bool { return f == "kubernetes.io/pv-protection" })
	}
	patch := func(uid types.UID, finalizer string, remove bool) error {
		return cluster.PatchPVFinalizer(t.Context(), c.Core, cluster.FinalizerPatch{PV: name, UID: uid, Finalizer: finalizer, Remove: remove})
	}
	const other = "example.com/other"
	if err := errors.Join(patch(pv.UID, other, false), patch(pv.UID, wellknown.FinalizerPV, false), patch(pv.UID, wellknown.FinalizerPV, false)); err != nil {
		t.Fatal(err)
	}
	if got := finalizers(); !slices.Contains(got, other) || !slices.Contains(got, wellknown.FinalizerPV) || len(got) != 2 {
		t.Errorf("finalizers after adding: %v", got)
	}
	if err := patch("another", wellknown.FinalizerPV, true); err != nil {
		t.Errorf("removal from another PersistentVolume of the name: %v", err)
	}
	if err := patch("another", "example.com/third", false); !errors.Is(err, cluster.ErrGone) {
		t.Errorf("error %v for another UID, want %v", err, cluster.ErrGone)
	}
	if got := finalizers(); len(got) != 2 {
		t.Errorf("another UID changed the finalizers to %v", got)
	}
	// With a ResourceVersion it fails for other versions.
	versioned := func(version string) error {
		return cluster.PatchPVFinalizer(t.Context(), c.Core, cluster.FinalizerPatch{PV: name, UID: pv.UID, Finalizer: "example.com/third", ResourceVersion: version})
	}
	if err := versioned(pv.ResourceVersion); !apierrors.IsConflict(err) {
		t.Errorf("error %v for an old version, want a conflict", err)
	}
	var live *corev1.PersistentVolume
	await.Until(t, "kube-controller-manager has written the phase", func() bool {
		var err error
		live, err = pvs.Get(t.Context(), name, metav1.GetOptions{})
		return err == nil && live.Status.Phase == corev1.VolumeAvailable
	})
	if err := errors.Join(versioned(live.ResourceVersion), patch(pv.UID, "example.com/third", true)); err != nil {
		t.Error(err)
	}
	if got := finalizers(); len(got) != 2 {
		t.Errorf("finalizers after changes of one version: %v", got)
	}
	// Two removals and a change of annotations succeed concurrently.
	done := make(chan error, 3)
	go func() { done <- patch(pv.UID, wellknown.FinalizerPV, true) }()
	go func() { done <- patch(pv.UID, other, true) }()
	go func() {
		_, err := pvs.Patch(t.Context(), name, types.MergePatchType, []byte(`{"metadata":{"annotations":{"a":"b"}}}`), metav1.PatchOptions{})
		done <- err
	}()
	for range cap(done) {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	if got := finalizers(); len(got) != 0 {
		t.Errorf("finalizers after removing: %v", got)
	}
	if err := pvs.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	await.Until(t, "PersistentVolume is deleted", func() bool {
		_, err := pvs.Get(t.Context(), name, metav1.GetOptions{})
		return apierrors.IsNotFound(err)
	})
	if err := patch(pv.UID, wellknown.FinalizerPV, true); err != nil {
		t.Errorf("removal from a deleted PersistentVolume: %v", err)
	}
	if err := patch(pv.UID, wellknown.FinalizerPV, false); !errors.Is(err, cluster.ErrGone) {
		t.Errorf("error %v for a deleted PersistentVolume, want %v", err, cluster.ErrGone)
	}
}

var podSpec = corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i"}}}

// Owner works with the shipped rights, and its error names a missing right.
func TestOwnerWithShippedRights(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	isController := true
	labels := map[string]string{"a": "b"}
	replicaSet := controlplane.Create(t, c.Core.AppsV1().ReplicaSets(ns).Create, &appsv1.ReplicaSet{
		Name: "rs",
		Spec: appsv1.ReplicaSetSpec{
			Selector: &metav1.LabelSelector{MatchLabels: labels},
			Template: corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: labels}, Spec: podSpec},
		},
	})
	waitForServiceAccount(t, c.Core, ns)
	controlplane.Create(t, c.Core.CoreV1().Pods(ns).Create, &corev1.Pod{
		Name: "p", OwnerReferences: []metav1.OwnerReference{
			{APIVersion: "apps/v1", Kind: "ReplicaSet", Name: "rs", UID: replicaSet.UID, Controller: &isController},
		},
		Spec: podSpec,
	})
	grantRole(t, c.Core, ns, serviceAccount(ns, "default"), rbacv1.PolicyRule{APIGroups: []string{""}, Resources: []string{"pods"}, Verbs: []string{"get"}})
	config, err := controlplane.Shared(t).ServiceAccountConfig(t.Context(), ns, "default")
	if err != nil {
		t.Fatal(err)
	}
	own, err := cluster.NewClients(config, cluster.ClientConfig{Capacity: cluster.Limits{QPS: -1}})
	if err != nil {
		t.Fatal(err)
	}
	await.Until(t, "the rights are effective", func() bool {
		_, err := own.Core.CoreV1().Pods(ns).Get(t.Context(), "p", metav1.GetOptions{})
		return err == nil
	})
	ask := func(level int) (*metav1.OwnerReference, error) {
		return cluster.Owner(t.Context(), cluster.OwnerConfig{
			Metadata: own.Metadata, Discovery: own.Core.Discovery(), Namespace: ns, Pod: "p", Level: level,
		})
	}
	if got, err := ask(0); err != nil || got.Kind != "Pod" || got.APIVersion != "v1" || got.UID == "" {
		t.Errorf("level 0: %v, %v", got, err)
	}
	if got, err := ask(1); err != nil || got.Kind != "ReplicaSet" || got.UID != replicaSet.UID || got.BlockOwnerDeletion != nil {
		t.Errorf("level 1: %v, %v", got, err)
	}
	if _, err := ask(2); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "get on replicasets.apps") {
		t.Errorf("level 2: %v, want the missing right", err)
	}
}

func serviceAccount(ns, name string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: ns, Name: name}
}

// grantRole creates a Role with the rule and binds it to the subject. The API server applies it after a short delay.
func grantRole(t *testing.T, client kubernetes.Interface, ns string, subject rbacv1.Subject, rule rbacv1.PolicyRule) {
	t.Helper()
	role := controlplane.Create(t, client.RbacV1().Roles(ns).Create, &rbacv1.Role{
		GenerateName: "test-", Rules: []rbacv1.PolicyRule{rule},
	})
	controlplane.Create(t, client.RbacV1().RoleBindings(ns).Create, &rbacv1.RoleBinding{
		GenerateName: "test-", Subjects: []rbacv1.Subject{subject},
		RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "Role", Name: role.Name},
	})
}

func TestHasKind(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	for kind, want := range map[string]bool{
		"storage.k8s.io/v1 VolumeAttributesClass":              controlplane.Shared(t).Has(controlplane.AttributesClasses),
		"storage.k8s.io/v1 CSIStorageCapacity":                 true,
		"snapshot.storage.k8s.io/v1 VolumeSnapshot":            true,
		"gateway.networking.k8s.io/v1beta1 ReferenceGrant":     true,
		"groupsnapshot.storage.k8s.io/v1 VolumeGroupSnapshot ": false,
	} {
		groupVersion, kind, _ := strings.Cut(kind, " ")
		if got, err := cluster.HasKind(t.Context(), c.Core.Discovery(), groupVersion, kind); err != nil || got != want {
			t.Errorf("%s %s: %v, %v, want %v", groupVersion, kind, got, err, want)
		}
	}
}

func TestGrants(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	i := startInformers(t, c, "driver")
	controlplane.Shared(t).Grant(t, ns, "a")
	await.Until(t, "grant cached", func() bool {
		grants, err := i.Grants(ns)
		return err == nil && len(grants) == 1 && grants[0].Spec.From[0].Namespace == "a"
	})
	if grants, err := i.Grants("other"); err != nil || len(grants) != 0 {
		t.Errorf("grants of another namespace: %v, %v", grants, err)
	}
}

// Events have the source of their recorder. Repeated events increase the count of one object, also after a restart.
func TestEventsAreRecorded(t *testing.T) {
	t.Parallel()
	c := newClients(t)
	ns := newNamespace(t, c.Core)
	claim := createClaim(t, c, fixture.Claim("c").Namespace(ns).For("other").Obj())
	for _, times := range []int{3, 2} { // before and after a restart
		ctx, cancel := context.WithCancel(t.Context())
		writer := events.NewWriter(ctx, c.Events)
		ended := make(chan error, 1)
		go func() { ended <- writer.Run(ctx) }()
		for range times {
			writer.Recorder("test").Event(claim, corev1.EventTypeWarning, "ProvisioningFailed", "no capacity")
		}
		if err := writer.Flush(ctx); err != nil {
			t.Fatal(err)
		}
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	list, err := c.Core.CoreV1().Events(ns).List(t.Context(), metav1.ListOptions{FieldSelector: "involvedObject.uid=" + string(claim.UID) + ",source=test"})
	if err != nil || len(list.Items) != 1 {
		t.Fatalf("events: %v, %v", list, err)
	}
	if got := list.Items[0]; got.Count != 5 || got.Reason != "ProvisioningFailed" || got.Message != "no capacity" {
		t.Errorf("event: %+v", got)
	}
}
