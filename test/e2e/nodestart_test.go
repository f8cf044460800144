package e2e

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"testing"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/await"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

// BenchmarkStartOfNodes measures what etcd sends while the sidecars of ten nodes start beside 5,000 volumes with their
// claims, and the peak memory of a sidecar. Run it with -benchtime=1x.
func BenchmarkStartOfNodes(b *testing.B) {
	const nodes, volumes, mib = 10, 5000, 1 << 20
	c := cluster.StartForTest(b, cluster.Options{EtcdProxy: true, NoControllerManager: true})
	w := sidecar.NewWorld(b, c, memdriver.Config{Topology: map[string]string{"example.com/host": "h"}})
	createBoundVolumes(b, w, volumes)
	var peak float64
	before := c.EtcdProxy().Sent()
	for b.Loop() {
		var started []*sidecar.Sidecar
		for n := range nodes {
			o := w.Options("--node-deployment")
			o.Env = []string{fmt.Sprint("NODE_NAME=node-", n), "GOGC="}
			started = append(started, sidecar.Start(b, o))
		}
		for _, s := range started {
			s.Says(b, `"Provisioning"`, await.Patience)
		}
		for _, s := range started {
			peak = max(peak, peakMemory(b, s.PID()))
			s.Terminate()
			s.Exits(b, await.Patience)
		}
	}
	sent := float64(c.EtcdProxy().Sent()-before) / float64(b.N) / mib
	b.ReportMetric(sent, "etcd-MiB/op")
	b.ReportMetric(peak/mib, "peak-MiB")
	if sent >= 1 {
		b.Errorf("etcd has sent %.1f MiB, want less than 1; the peak memory is %.0f MiB", sent, peak/mib)
	}
}

func createBoundVolumes(b *testing.B, w *sidecar.World, count int) {
	b.Helper()
	class, core := w.Class(b, fixture.Class("c")), w.Client.CoreV1()
	creating, ctx := errgroup.WithContext(b.Context())
	creating.SetLimit(16)
	for n := range count {
		creating.Go(func() error {
			name := fmt.Sprint("volume-", n)
			claim, err := core.PersistentVolumeClaims(w.Namespace).Create(ctx,
				fixture.Claim(name).Namespace(w.Namespace).Class(class).For(w.Driver.Name()).Volume(name).Obj(), metav1.CreateOptions{})
			if err != nil {
				return err
			}
			pv := fixture.PV(name).ProvisionedBy(w.Driver.Name()).Class(class).BoundTo(claim).Obj()
			if _, err := core.PersistentVolumes().Create(ctx, pv, metav1.CreateOptions{}); err != nil {
				return err
			}
			claim.Status.Phase = corev1.ClaimBound
			_, err = core.PersistentVolumeClaims(w.Namespace).UpdateStatus(ctx, claim, metav1.UpdateOptions{})
			return err
		})
	}
	if err := creating.Wait(); err != nil {
		b.Fatal(err)
	}
}

// peakMemory returns the highest resident memory of a process so far, in bytes.
func peakMemory(b *testing.B, pid int) float64 {
	b.Helper()
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	match := regexp.MustCompile(`VmHWM:\s*(\d+) kB`).FindSubmatch(status)
	if match == nil {
		b.Fatalf("the peak memory is not known: %v", err)
	}
	kib, _ := strconv.ParseFloat(string(match[1]), 64) // only digits
	return kib * 1024
}
