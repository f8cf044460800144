package workload_test

import (
	"fmt"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/fake"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/workload"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func TestDriver(t *testing.T) {
	t.Parallel()
	a := fixture.Class("a").Provisioner("a.example").Obj()
	b := &storagev1.CSIDriver{ObjectMeta: metav1.ObjectMeta{Name: "b.example"}}
	inTree := fixture.Class("local").Provisioner("kubernetes.io/no-provisioner").Obj()
	leaseOfB := func(holder string) runtime.Object {
		return &coordinationv1.Lease{
			ObjectMeta: metav1.ObjectMeta{Namespace: "leases", Name: "b-example"}, Spec: coordinationv1.LeaseSpec{HolderIdentity: &holder},
		}
	}
	for _, tc := range []struct {
		objects   []runtime.Object
		arg, want string
	}{
		{nil, "", "no CSIDriver object"},
		{[]runtime.Object{a, inTree}, "", "a.example: the cluster has no other"},
		{[]runtime.Object{a, b}, "--dir=/plugins/a.example/x", "a.example: the pod spec"},
		{[]runtime.Object{a, b}, "--name=sub.a.example", "any of a.example, b.example"},
		{[]runtime.Object{a, b, leaseOfB("pod_1234")}, "a.example", "b.example: one of the pods"},
		{[]runtime.Object{a, b, leaseOfB("node-internal")}, "", "b.example: one of the pods"},
		{[]runtime.Object{a, b, leaseOfB("pod-2")}, "", "any of"},
	} {
		client := fake.NewClientset(append(tc.objects, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "pod"},
			Spec:       corev1.PodSpec{HostNetwork: true, NodeName: "node.internal", Containers: []corev1.Container{{Args: []string{tc.arg}}}},
		})...)
		w, err := workload.Get(t.Context(), client, "ns", workload.Ref{Kind: workload.Pod, Name: "pod"})
		if err != nil {
			t.Fatal(err)
		}
		name, evidence, err := w.Driver(t.Context(), client, "leases")
		if got := fmt.Sprint(name, ": ", evidence, err); !strings.Contains(got, tc.want) {
			t.Errorf("%s, want %s", got, tc.want)
		}
	}
}
