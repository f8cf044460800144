package cluster

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

// cleanupTimeout limits how long a finished test tries to remove its PVs.
const cleanupTimeout = 30 * time.Second

// Vacate deletes what would keep controllers busy after a test. Errors are ignored: the control plane is temporary.
//
// The namespace itself stays, unless a node may run its workloads. The namespace controller would make about a hundred
// requests for it, more than most tests.
func (c *Cluster) Vacate(ctx context.Context, namespace string) {
	core, now, all := c.clientset.CoreV1(), metav1.DeleteOptions{}, metav1.ListOptions{}
	if c.opts.Nodes {
		_ = core.Namespaces().Delete(ctx, namespace, now)
		return
	}
	_ = core.Pods(namespace).DeleteCollection(ctx, now, all)
	_ = core.PersistentVolumeClaims(namespace).DeleteCollection(ctx, now, all)
	_ = c.clientset.CoordinationV1().Leases(namespace).DeleteCollection(ctx, now, all)
	_ = c.clientset.AppsV1().Deployments(namespace).DeleteCollection(ctx, now, all)
	_ = c.clientset.AppsV1().DaemonSets(namespace).DeleteCollection(ctx, now, all)
}

// CleanUpPVs removes a test's PVs from the shared control plane when the test ends, because every
// later sidecar would list them. A PV belongs to the test if its name, class, driver or PVC's
// namespace contains uniqueName. Call it before starting a sidecar, so that the sidecar stops first.
func (c *Cluster) CleanUpPVs(tb testing.TB, uniqueName string) {
	tb.Helper()
	// A real node may still have the volumes mounted.
	if !c.isShared || c.opts.Nodes {
		return
	}

	// It tries repeatedly, because an admission policy stays in effect briefly after its deletion.
	tb.Cleanup(func() {
		err := await.Poll(context.WithoutCancel(tb.Context()), cleanupTimeout, func(ctx context.Context) (bool, error) {
			found, err := c.removePVs(ctx, uniqueName)
			return found == 0, err
		})
		if err != nil {
			tb.Logf("remove the PVs of %s: %v", uniqueName, err)
		}
	})
}

// removePVs tries once to remove the PVs of a test, and returns how many it found.
func (c *Cluster) removePVs(ctx context.Context, uniqueName string) (found int, err error) {
	const noFinalizers = `{"metadata":{"finalizers":null}}`
	pvs := c.clientset.CoreV1().PersistentVolumes()
	list, err := pvs.List(ctx, metav1.ListOptions{})
	if err != nil {
		return 0, err
	}

	for _, pv := range list.Items {
		if !mentions(&pv, uniqueName) {
			continue
		}
		found++
		// The deletion comes first, because nobody can add a finalizer back after it.
		_ = pvs.Delete(ctx, pv.Name, metav1.DeleteOptions{})
		_, _ = pvs.Patch(ctx, pv.Name, types.MergePatchType, []byte(noFinalizers), metav1.PatchOptions{})
	}
	return found, nil
}

func mentions(pv *corev1.PersistentVolume, uniqueName string) bool {
	names := []string{pv.Name, pv.Spec.StorageClassName}
	if pv.Spec.CSI != nil {
		names = append(names, pv.Spec.CSI.Driver)
	}
	if pv.Spec.ClaimRef != nil {
		names = append(names, pv.Spec.ClaimRef.Namespace)
	}
	return slices.ContainsFunc(names, func(name string) bool { return strings.Contains(name, uniqueName) })
}

// reportLeftoverPVs prints the PVs that no test has removed. They don't fail the run, because the
// last request of a killed sidecar can create one after its test has ended.
func (c *Cluster) reportLeftoverPVs() {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	list, err := c.clientset.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err != nil {
		fmt.Fprintln(os.Stderr, "Cannot look for leftover PVs:", err)
		return
	}
	for _, pv := range list.Items {
		fmt.Fprintf(os.Stderr, "Leftover PV %s of class %q: its test should call CleanUpPVs\n", pv.Name, pv.Spec.StorageClassName)
	}
}
