package e2e

import (
	"bytes"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// BenchmarkStatus runs status on a cluster with 10,000 bound volumes and 1,000 failing claims, and again when each
// volume has a pod. Filling the cluster takes minutes.
func BenchmarkStatus(b *testing.B) {
	const volumes, waiting, driver, namespace = 10_000, 1_000, "big.csi.example.com", metav1.NamespaceDefault
	c := cluster.StartForTest(b, cluster.Options{NoControllerManager: true})
	core, ctx, create := c.Client().CoreV1(), b.Context(), metav1.CreateOptions{}
	claims := core.PersistentVolumeClaims(namespace)
	cluster.Create(b, c.Client().StorageV1().StorageClasses().Create, fixture.Class("big").Provisioner(driver).Obj())
	fillBound(b, c, volumes, driver)
	fill(b, waiting, func(name string) error {
		claim, err := claims.Create(ctx, fixture.Claim("waiting-"+name).Class("big").For(driver).Obj(), create)
		if err == nil {
			_, err = core.Events(namespace).Create(ctx, failure(namespace, claim.Name, claim.UID, "no space for pvc-"+string(claim.UID)), create)
		}
		return err
	})
	measure := func(b *testing.B) {
		binary := sidecar.Binary(b)
		var stdout, log bytes.Buffer
		for b.Loop() {
			stdout.Reset()
			log.Reset()
			status := exec.CommandContext(ctx, binary, "status", "--kubeconfig="+c.Kubeconfig(), "-v=6")
			status.Stdout, status.Stderr = &stdout, &log
			if err := status.Run(); !strings.Contains(stdout.String(), "1000 stuck") || !strings.Contains(stdout.String(), "10000 PersistentVolumes") {
				b.Fatalf("%v: %s%s", err, &stdout, &log)
			}
		}
		b.ReportMetric(float64(len(responseLine.FindAllString(log.String(), -1))), "requests/op")
	}
	b.Run("volumes", measure)
	b.Run("pods", func(b *testing.B) {
		cluster.Create(b, core.ServiceAccounts(namespace).Create, &corev1.ServiceAccount{Name: "default"})
		fill(b, volumes, func(name string) error {
			_, err := core.Pods(namespace).Create(ctx, &corev1.Pod{Name: name, Spec: corev1.PodSpec{
				NodeName: "node", Containers: []corev1.Container{{Name: "a", Image: "none"}},
				Volumes: []corev1.Volume{{Name: "data", VolumeSource: claimSource(name)}},
			}}, create)
			return err
		})
		measure(b)
	})
}

// BenchmarkDeleted runs deleted -A and status in turns, on 10,000 volumes of which 1,000 wait for their delete delay,
// each in a namespace of its own.
func BenchmarkDeleted(b *testing.B) {
	const volumes, waiting, driver = 10_000, 1_000, "big.csi.example.com"
	c := cluster.StartForTest(b, cluster.Options{NoControllerManager: true})
	pvs, ctx, binary := c.Client().CoreV1().PersistentVolumes(), b.Context(), sidecar.Binary(b)
	class := fixture.Class("big").Provisioner(driver).Annotation(wellknown.AnnDeleteDelay, "72h").Annotation(wellknown.AnnRebind, "true")
	cluster.Create(b, c.Client().StorageV1().StorageClasses().Create, class.Obj())
	fillBound(b, c, volumes-waiting, driver)
	fill(b, waiting, func(name string) error {
		namespace := &corev1.Namespace{Name: name}
		if _, err := c.Client().CoreV1().Namespaces().Create(ctx, namespace, metav1.CreateOptions{}); err != nil {
			return err
		}
		claim := fixture.Claim("gone-" + name).Namespace(name).UID(name).Obj()
		pv, err := pvs.Create(ctx, fixture.PV("released-"+name).Class("big").ProvisionedBy(driver).BoundTo(claim).Obj(), metav1.CreateOptions{})
		if err == nil {
			pv.Status.Phase = corev1.VolumeReleased
			_, err = pvs.UpdateStatus(ctx, pv, metav1.UpdateOptions{})
		}
		return err
	})
	seconds := func(want string, times int, args ...string) float64 {
		start := time.Now()
		output, err := exec.CommandContext(ctx, binary, append(args, "--kubeconfig="+c.Kubeconfig())...).CombinedOutput()
		if strings.Count(string(output), want) != times {
			b.Fatalf("%v: %s", err, output)
		}
		return time.Since(start).Seconds()
	}
	var deleted, status float64
	turns := []func(){
		func() { deleted += seconds("gone-", waiting, "deleted", "-A") },
		func() { status += seconds("10000 PersistentVolumes", 1, "status") },
	}
	for b.Loop() {
		// The API server collects its garbage during every second command. In a fixed order, one of the two would pay for all.
		turns[0]()
		turns[1]()
		slices.Reverse(turns)
	}
	b.ReportMetric(deleted/float64(b.N), "deleted-s/op")
	b.ReportMetric(deleted/status, "deleted/status")
}

// fillBound creates n claims of the class "big", each with its PersistentVolume.
func fillBound(b *testing.B, c *cluster.Cluster, n int, driver string) {
	b.Helper()
	core, ctx, create := c.Client().CoreV1(), b.Context(), metav1.CreateOptions{}
	claims := core.PersistentVolumeClaims(metav1.NamespaceDefault)
	fill(b, n, func(name string) error {
		claim, err := claims.Create(ctx, fixture.Claim(name).Class("big").For(driver).Volume(name).Obj(), create)
		if err != nil {
			return err
		}
		claim.Status.Phase = corev1.ClaimBound
		if _, err := claims.UpdateStatus(ctx, claim, metav1.UpdateOptions{}); err != nil {
			return err
		}
		_, err = core.PersistentVolumes().Create(ctx, fixture.PV(name).Class("big").ProvisionedBy(driver).BoundTo(claim).Obj(), create)
		return err
	})
}

// fill calls create with n names, several at a time.
func fill(tb testing.TB, n int, create func(name string) error) {
	tb.Helper()
	var group errgroup.Group
	group.SetLimit(32)
	for i := range n {
		group.Go(func() error { return create(fmt.Sprintf("v-%d", i)) })
	}
	if err := group.Wait(); err != nil {
		tb.Fatal(err)
	}
}
