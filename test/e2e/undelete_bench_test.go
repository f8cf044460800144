package e2e

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// BenchmarkRestart runs undelete --restart for recreated PVCs beside 10,000 other PVs, at a round trip of 30 ms. With the
// path of another build in AGAINST, it also runs that one for the single PVC, in turns.
func BenchmarkRestart(b *testing.B) {
	const others, roundTrip, driver = 10_000, 30 * time.Millisecond, "big.csi.example.com"
	c := cluster.StartForTest(b, cluster.Options{})
	core, ctx := c.Client().CoreV1(), b.Context()
	fill(b, others, func(name string) error {
		_, err := core.PersistentVolumes().Create(ctx, fixture.PV(name).Class("other").ProvisionedBy(driver).Obj(), metav1.CreateOptions{})
		return err
	})
	var requests atomic.Int64
	distant := apiproxy.Start(b, c.Kubeconfig(), apiproxy.Hooks{Request: func(http.ResponseWriter, *http.Request) bool {
		requests.Add(1)
		time.Sleep(roundTrip)
		return false
	}})
	seconds := func(binary string, n int) float64 {
		namespace := cluster.Create(b, core.Namespaces().Create, &corev1.Namespace{GenerateName: "restart-"}).Name
		args := []string{"undelete", "--restart", "-n", namespace, "--kubeconfig=" + distant}
		for i := range n {
			claim := fixture.Claim(fmt.Sprint("data-", i)).Namespace(namespace).Class("big")
			old, interim := fmt.Sprint(namespace, "-old-", i), fmt.Sprint(namespace, "-new-", i)
			live := cluster.Create(b, core.PersistentVolumeClaims(namespace).Create, claim.UID("").Volume(interim).Annotation(storagehelpers.AnnBoundByController, "yes").Obj())
			cluster.Create(b, core.PersistentVolumes().Create, fixture.PV(interim).Class("big").ProvisionedBy(driver).BoundTo(live).Obj())
			cluster.Create(b, core.PersistentVolumes().Create,
				fixture.PV(old).Class("big").ProvisionedBy(driver).Policy(corev1.PersistentVolumeReclaimRetain).BoundTo(claim.UID("gone").Obj()).Obj())
			args = append(args, live.Name)
		}
		if err := await.Poll(ctx, time.Hour, func(ctx context.Context) (bool, error) {
			list, err := core.PersistentVolumeClaims(namespace).List(ctx, metav1.ListOptions{})
			isUnbound := func(claim corev1.PersistentVolumeClaim) bool { return claim.Status.Phase != corev1.ClaimBound }
			return err == nil && !slices.ContainsFunc(list.Items, isUnbound), err
		}); err != nil {
			b.Fatal(err)
		}
		start := time.Now()
		if output, err := exec.CommandContext(ctx, binary, args...).CombinedOutput(); err != nil {
			b.Fatalf("%v: %s", err, output)
		}
		return time.Since(start).Seconds()
	}
	seconds(sidecar.Binary(b), 1) // This waits until kube-controller-manager has caught up.
	for _, n := range []int{1, 10, 30} {
		b.Run(fmt.Sprint("claims=", n), func(b *testing.B) {
			var ours, theirs, sent float64
			for b.Loop() {
				requests.Store(0)
				ours += seconds(sidecar.Binary(b), n)
				sent += float64(requests.Load())
				if other := os.Getenv("AGAINST"); other != "" && n == 1 {
					theirs += seconds(other, n)
				}
			}
			b.ReportMetric(ours/float64(b.N), "restart-s/op")
			b.ReportMetric(sent/float64(b.N), "requests/op")
			if theirs > 0 {
				b.ReportMetric(ours/theirs, "ours/against")
			}
		})
	}
}

// BenchmarkUndeleteAll measures undelete --all -o json for Terminating PVCs, beside the last release.
// Each size has a control plane of its own, so that the whole cluster grows with the PVCs.
func BenchmarkUndeleteAll(b *testing.B) {
	for _, n := range []int{100, 1000} {
		b.Run(fmt.Sprint("claims=", n), func(b *testing.B) {
			c := cluster.StartForTest(b, cluster.Options{})
			deleteClaimsUnderPods(b, c, metav1.NamespaceDefault, n)
			for name, binary := range map[string]string{"this": sidecar.Binary(b), "last": earlierRelease(b, lastRelease)} {
				b.Run(name, func(b *testing.B) {
					var cpu time.Duration
					var output []byte
					for b.Loop() {
						command := exec.CommandContext(b.Context(), binary, "undelete", "--all", "-n", metav1.NamespaceDefault, "-ojson", "--kubeconfig="+c.Kubeconfig())
						output, _ = command.Output() // The exit code is 1, because the pods are running.
						cpu += command.ProcessState.UserTime() + command.ProcessState.SystemTime()
						b.StopTimer()
						setDelete(b, c, metav1.NamespaceDefault, n)
						b.StartTimer()
					}
					b.ReportMetric(cpu.Seconds()/float64(b.N), "cpu-s/op")
					b.ReportMetric(float64(len(output)), "JSON-bytes")
				})
			}
		})
	}
}
