package locate

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	coordinationv1 "k8s.io/api/coordination/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
)

var now = time.Unix(1_000_000, 0)

func lease(namespace, holder string, age time.Duration) *coordinationv1.Lease {
	return &coordinationv1.Lease{Namespace: namespace, Name: "d", Spec: coordinationv1.LeaseSpec{
		HolderIdentity: &holder, LeaseDurationSeconds: new(int32(15)), RenewTime: &metav1.MicroTime{Time: now.Add(-age)},
	}}
}

func TestLeadership(t *testing.T) {
	t.Parallel()
	leader := func(holder string, age time.Duration) []runtime.Object {
		return []runtime.Object{lease("ns", holder, age)}
	}
	record := func(node string, age time.Duration) []operations.Record {
		return []operations.Record{{Lease: lease("ns", "pod_1", age), Operation: &operations.Operation{Node: node}, AsOf: now}}
	}
	slowed := record("", 3*time.Minute)
	slowed[0].Lease.Spec.LeaseDurationSeconds = new(int32(430))
	for name, tc := range map[string]struct {
		leases  []runtime.Object
		records []operations.Record
		want    string
	}{
		"no Lease":                   {want: "unknown"},
		"a leader":                   {leases: leader("pod_1", 0), want: "ns/pod"},
		"a leader that has moved":    {leases: append(leader("pod_1", 0), lease("a", "old", time.Hour)), want: "ns/pod"},
		"a holder that is no pod":    {leases: leader("1796005571155-9201-d", 0), want: "ns/"},
		"a stopped leader":           {leases: leader("", 0), want: "inactive"},
		"a stopped leader's record":  {leases: leader("", 0), records: record("", time.Second), want: "inactive"},
		"a leader with a late clock": {leases: leader("pod_1", 20*time.Second), want: "unknown"},
		"a killed leader":            {leases: leader("pod_1", time.Minute), records: record("", time.Minute), want: "inactive"},
		"an operation":               {records: record("", 0), want: "ns/pod"},
		"an election that is over":   {leases: leader("old", time.Hour), records: record("", 0), want: "ns/pod"},
		"no recent renewal":          {records: slowed, want: "unknown"},
		"renewals in turn":           {records: append(slowed, record("", 0)...), want: "ns/pod"},
		"an expired operation":       {records: record("", time.Hour), want: "unknown"},
		"the operation of some node": {records: record("n", 0), want: "unknown"},
	} {
		search := Search{Client: fake.NewClientset(tc.leases...), Clock: &cluster.ServerClock{}, Driver: "d"}
		leaders := search.LeaderLeases(t.Context())
		leaders.asOf = now
		l := search.Leadership(leaders, tc.records)
		got, err := l.Namespace+"/"+l.Pod(), l.Err
		if errors.Is(err, ErrInactive) {
			got = "inactive"
		} else if err != nil {
			got = "unknown"
		}
		if got != tc.want {
			t.Errorf("%s: %s (%v), want %s", name, got, err, tc.want)
		}
	}
}

// Without the right to list Leases they are read by name, and the result says so.
func TestOperationsByName(t *testing.T) {
	t.Parallel()
	client := fake.NewClientset(&coordinationv1.Lease{
		Namespace: "ns", Name: "d-op-0",
		Labels: map[string]string{wellknown.LabelOperationsOf: "d"}, Annotations: map[string]string{wellknown.AnnOperation: "{"}})
	client.PrependReactor("list", "leases", func(clienttesting.Action) (bool, runtime.Object, error) {
		return true, nil, apierrors.NewForbidden(coordinationv1.Resource("leases"), "", errors.New("no"))
	})
	records, unseen, err := Search{Client: client, Clock: &cluster.ServerClock{}, Driver: "d", Namespace: "ns"}.Operations(t.Context())
	if err != nil || len(records) != 1 || unseen == nil || !strings.Contains(unseen.Error(), "other nodes") {
		t.Errorf("found %+v, unseen %v, error %v", records, unseen, err)
	}
}

// A restart relies on this class to tell whether the next PVC fits into a quota.
func TestDefaultClass(t *testing.T) {
	t.Parallel()
	const (
		stable = "storageclass.kubernetes.io/is-default-class"
		beta   = "storageclass.beta.kubernetes.io/is-default-class"
	)
	class := func(annotation, value string, age time.Duration) *storagev1.StorageClass {
		return &storagev1.StorageClass{
			Annotations:       map[string]string{annotation: value},
			CreationTimestamp: metav1.NewTime(now.Add(-age))}
	}
	old := class(stable, "true", time.Hour)

	for name, tc := range map[string]struct {
		classes Classes
		want    string
	}{
		"none is marked":         {Classes{"a": class(stable, "false", 0)}, ""},
		"the beta annotation":    {Classes{"a": class(beta, "true", 0)}, "a"},
		"a newer one is not":     {Classes{"a": class(stable, "false", 0), "b": old}, "b"},
		"the newest of several":  {Classes{"a": old, "b": class(stable, "true", 0), "c": old}, "b"},
		"the first of equal age": {Classes{"a": old, "b": old}, "a"},
	} {
		if got := tc.classes.Default(); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}

func TestProcessesOfThisContainer(t *testing.T) {
	t.Parallel()
	proc := t.TempDir()
	for pid, p := range map[string]struct{ exe, mounts, line string }{
		"self": {"/p", "ours", ""},
		"1":    {"/p", "ours", "/p\x00--a=b c\x00\x00"},
		"2":    {"/p", "another container", "/p\x00--other\x00"},
		"3":    {"/sh", "ours", "/sh\x00"},
		"4":    {"/p", "ours", ""}, // has ended
	} {
		dir := filepath.Join(proc, pid)
		if err := errors.Join(os.MkdirAll(dir+"/ns", 0o700), os.Symlink(p.exe, dir+"/exe"), os.Symlink(p.mounts, dir+"/ns/mnt"),
			os.WriteFile(dir+"/cmdline", []byte(p.line), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if diff := cmp.Diff([][]string{{"--a=b c", ""}}, Processes(proc)); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
