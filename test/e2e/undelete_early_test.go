package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

var collection = regexp.MustCompile(`/v1/\w+(\?|$)`)

// listsCluster reports whether the URI is that of a list that is limited neither to a namespace nor to an object.
func listsCluster(uri string) bool {
	return collection.MatchString(uri) && !strings.Contains(uri, "metadata.name")
}

func TestPodStopsWhileUndeleteReadsTheCluster(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	s.startLeader(controllerPod)
	pv, stop := s.deleteUnderPod("data", s.defaultClass())
	stopPod := sync.OnceFunc(func() {
		stop()
		s.awaitClaimGone("data")
		s.passBy()
	})
	slow := interceptAPI(t, s.Cluster.Kubeconfig(), func(_ http.ResponseWriter, r *http.Request) bool {
		if listsCluster(r.RequestURI) {
			stopPod()
		}
		return false
	})
	s.wantAnswer(slow, "undelete data", 0, "the data is safe")
	expect(t, len(s.deletesOf(pv)) == 0, "no DeleteVolume", s.deletesOf(pv))

	// Later runs recognize the write by its entry in managedFields.
	var want metav1.ManagedFieldsEntry
	stored := deploy.Path(t, "..", "pkg", "plugin", "commands", "deleted", "testdata", "retain-manager.golden.json")
	if err := json.Unmarshal(must[[]byte](t)(os.ReadFile(stored)), &want); err != nil {
		t.Fatal(err)
	}
	entries := s.awaitPV(pv.Name, "exists", func(*corev1.PersistentVolume) bool { return true }).ManagedFields
	expect(t, slices.ContainsFunc(entries, func(entry metav1.ManagedFieldsEntry) bool {
		entry.Time = want.Time
		return entry.String() == want.String()
	}), "the entry of the golden file", entries)
}

// deleteClaimsUnderPods fills the namespace with n Terminating PVCs, each with its PV and a pod, and
// returns the PVs as arguments of undelete.
func deleteClaimsUnderPods(tb testing.TB, c *cluster.Cluster, namespace string, n int) (arguments []string) {
	tb.Helper()
	core, ctx, create := c.Client().CoreV1(), tb.Context(), metav1.CreateOptions{}
	claims := core.PersistentVolumeClaims(namespace)
	labels := map[string]string{"app": "web"}
	spec := corev1.PodSpec{NodeName: "node", Containers: []corev1.Container{{Name: "a", Image: "none"}}}
	set := cluster.Create(tb, c.Client().AppsV1().ReplicaSets(namespace).Create, &appsv1.ReplicaSet{Name: "web", Spec: appsv1.ReplicaSetSpec{
		Selector: &metav1.LabelSelector{MatchLabels: labels},
		Template: corev1.PodTemplateSpec{Labels: labels, Spec: spec},
	}})
	owner := metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))

	fill(tb, n, func(name string) error {
		claim, err := claims.Create(ctx, fixture.Claim(name).Namespace(namespace).Class("held").Volume(namespace+name).Obj(), create)
		if err != nil {
			return err
		}
		pv := fixture.PV(namespace + name).Class("held").ProvisionedBy("held.csi.example.com").BoundTo(claim).Obj()
		if _, err := core.PersistentVolumes().Create(ctx, pv, create); err != nil {
			return err
		}
		pod := &corev1.Pod{Name: name, OwnerReferences: []metav1.OwnerReference{*owner}, Spec: spec}
		pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: claimSource(name)}}
		_, err = core.Pods(namespace).Create(ctx, pod, create)
		return err
	})

	if err := await.Poll(ctx, 10*await.Patience, func(ctx context.Context) (bool, error) {
		list, err := claims.List(ctx, metav1.ListOptions{})
		arguments = nil
		for _, claim := range list.Items {
			if claim.Status.Phase == corev1.ClaimBound {
				arguments = append(arguments, "pv/"+claim.Spec.VolumeName)
			}
		}
		return len(arguments) == n, err
	}); err != nil {
		tb.Fatal(err)
	}
	if err := claims.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		tb.Fatal(err)
	}
	return arguments
}

func TestUndeleteRetainsManyVolumesInFewRoundTrips(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "a control plane with hundreds of volumes")
	const claims, maxRoundTrips = 200, 25
	c := cluster.StartForTest(t, cluster.Options{})
	volumes := deleteClaimsUnderPods(t, c, metav1.NamespaceDefault, claims)

	for _, arguments := range [][]string{{"--all"}, volumes} {
		var output bytes.Buffer
		command := exec.CommandContext(t.Context(), sidecar.Binary(t), append([]string{"undelete", "-n", metav1.NamespaceDefault}, arguments...)...)
		command.Stdout = &output
		traffic, _ := apiproxy.Measure(t, c.Kubeconfig(), command) // The exit code is 1, because the pods are running.

		firstList := slices.IndexFunc(traffic.Requests, func(r apiproxy.Request) bool { return listsCluster(r.URI) })
		writes := slices.DeleteFunc(traffic.Requests[:max(firstList, 0)], func(r apiproxy.Request) bool { return r.Method != http.MethodPatch })
		if len(writes) != claims || strings.Count(output.String(), "the data is safe") != claims {
			t.Fatalf("%d volumes got Retain before the cluster was listed, want %d:\n%s", len(writes), claims, &output)
		}
		roundTrips := writes[claims-1].RoundTrip
		t.Logf("With %s, Retain took %d round trips.", arguments[0], roundTrips)
		expect(t, roundTrips <= maxRoundTrips, "few round trips", roundTrips)

		setDelete(t, c, metav1.NamespaceDefault, claims)
	}
}

// setDelete returns the PVs of deleteClaimsUnderPods to the reclaim policy Delete.
func setDelete(tb testing.TB, c *cluster.Cluster, namespace string, n int) {
	tb.Helper()
	pvs := c.Client().CoreV1().PersistentVolumes()
	fill(tb, n, func(name string) error {
		return cluster.Modify(tb.Context(), namespace+name, pvs.Get, pvs.Update, func(pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
		})
	})
}
