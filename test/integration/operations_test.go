package integration

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	coordinationv1 "k8s.io/api/coordination/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2/ktesting"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	controlplane "github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

const operationsUser = "operations-user"

// operationRecorder is a Store of operations that records the calls of its listener.
type operationRecorder struct {
	*operations.Store
	stop func()

	mu        sync.Mutex
	recovered []operations.Operation
	reported  []error
}

func (r *operationRecorder) Changed(types.UID) {}

func (r *operationRecorder) Recovered(op operations.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recovered = append(r.recovered, op)
}

func (*operationRecorder) CleanupFound(operations.Operation) {}

func (r *operationRecorder) Reported(_ *coordinationv1.Lease, reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.reported = append(r.reported, reason)
}

// recoveredClaims returns the UIDs of the claims whose operations were taken over.
func (r *operationRecorder) recoveredClaims() (claims []types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range r.recovered {
		claims = append(claims, op.Claim.UID)
	}
	return claims
}

// startRecorder runs a Store in the namespace with the rights of operationsUser.
func startRecorder(t *testing.T, ns, identity string) *operationRecorder {
	t.Helper()
	config := rest.CopyConfig(controlplane.Shared(t).Config())
	config.Impersonate = rest.ImpersonationConfig{UserName: operationsUser + "-" + ns, Groups: []string{"system:authenticated"}}
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	r := &operationRecorder{}
	r.Store, err = operations.New(operations.Config{
		Leases:    client.CoordinationV1().Leases(ns),
		LeaseName: "csi-example-com", Driver: "csi.example.com", Identity: identity, Exclusive: true, Listener: r,
	})
	if err != nil {
		t.Fatal(err)
	}
	_, base := ktesting.NewTestContext(t)
	ctx, cancel := context.WithCancel(base)
	var running sync.WaitGroup
	running.Go(func() { r.Run(ctx) })
	r.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(r.stop)
	return r
}

func operationOf(claim types.UID) operations.Operation {
	name := "pvc-" + string(claim)
	return operations.Operation{
		Claim: operations.Object{Namespace: "team", Name: "data", UID: claim}, Class: operations.Object{Name: "fast", UID: "class"},
		VolumeName: name, Request: &csi.CreateVolumeRequest{Name: name, Parameters: map[string]string{"tier": "gold"}},
		PersistentVolume: operations.PersistentVolume{Provisioner: "csi.example.com"},
	}
}

// Operations can be recorded and taken over with the rights of leader election. A Lease that was restored from a backup is reported
// and not changed.
func TestOperationLeases(t *testing.T) {
	admin := newClients(t).Core
	ns := newNamespace(t, admin)
	grantRole(t, admin, ns, rbacv1.Subject{Kind: rbacv1.UserKind, Name: operationsUser + "-" + ns}, leaseRule("get", "create", "update"))
	first := startRecorder(t, ns, "first")
	for _, claim := range []types.UID{"a", "b"} {
		await.Until(t, "the operation is recorded", func() bool {
			return first.Record(t.Context(), operationOf(claim), func(error) {}).State == operations.Recorded
		})
	}
	first.EndAt("b", time.Time{})
	first.Flush(t.Context())
	first.stop()
	leases := admin.CoordinationV1().Leases(ns)
	list, err := leases.List(t.Context(), metav1.ListOptions{})
	if err != nil || len(list.Items) != 2 {
		t.Fatalf("%d Leases, %v; want 2", len(list.Items), err)
	}
	if managed := list.Items[1].ManagedFields; len(managed) > 0 {
		t.Errorf("the API server tracks the managed fields of an updated Lease: %v", managed)
	}
	if record := list.Items[0].Annotations[wellknown.AnnOperation]; strings.Contains(record, string(list.Items[0].UID)) {
		t.Errorf("the first record has taken a second write: %s", record)
	}

	second := startRecorder(t, ns, "second")
	await.Until(t, "the operation is taken over", func() bool {
		return second.Record(t.Context(), operationOf("a"), func(error) {}).State == operations.Recovered
	})
	// The search calls the listener, which may be after Record has returned.
	await.Until(t, "the listener is told", func() bool { return len(second.recoveredClaims()) > 0 })
	if got := second.recoveredClaims(); len(got) != 1 || got[0] != "a" {
		t.Errorf("took over %v, want a", got)
	}
	if got := second.Rewrite(t.Context(), operationOf("a")); got.State != operations.Recorded {
		t.Errorf("Rewrite: %+v, want Recorded", got)
	}
	second.stop()

	name := "csi-example-com-op-0"
	restored, err := leases.Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if err := leases.Delete(t.Context(), name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	restored.UID, restored.ResourceVersion = "", ""
	restored = controlplane.Create(t, leases.Create, restored)
	third := startRecorder(t, ns, "third")
	await.Until(t, "the operation is recorded in another Lease", func() bool {
		return third.Record(t.Context(), operationOf("a"), func(error) {}).State == operations.Recorded
	})
	var reported error
	await.Until(t, "the restored Lease is reported", func() bool {
		third.mu.Lock()
		defer third.mu.Unlock()
		reported = errors.Join(third.reported...)
		return reported != nil
	})
	if !errors.Is(reported, operations.ErrOtherLease) || len(third.recoveredClaims()) != 0 {
		t.Errorf("reported %v and took over %v, want it reported only", reported, third.recoveredClaims())
	}
	after, err := leases.Get(t.Context(), name, metav1.GetOptions{})
	if err != nil || after.ResourceVersion != restored.ResourceVersion {
		t.Errorf("the restored Lease was written: %v", err)
	}
	if err := leases.Delete(t.Context(), "csi-example-com-op-1", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	third.SetProgress("a", provisioning.Progress{Open: true})
	await.Until(t, "a write notices the deletion", func() bool { return errors.Is(third.Stopped("a"), operations.ErrForgotten) })
}

// Without rights operations are unprotected, and the error names the missing rule.
func TestOperationLeasesWithoutRights(t *testing.T) {
	admin := newClients(t).Core
	ns := newNamespace(t, admin)
	r := startRecorder(t, ns, "me")
	await.Until(t, "the operation is unprotected", func() bool {
		return r.Record(t.Context(), operationOf("a"), func(error) {}).State == operations.Unprotected
	})
	want := `{apiGroups: ["coordination.k8s.io"], resources: [leases], verbs: [get, list, create, update]}`
	if err := r.Record(t.Context(), operationOf("a"), func(error) {}).Err; !errors.Is(err, cluster.ErrNotGranted) || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), ns) {
		t.Errorf("%v does not name the rule %s", err, want)
	}
}
