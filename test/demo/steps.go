package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/node"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
)

const (
	driverName = "csi.example.com" // as in deploy/examples
	className  = "demo"
	namespace  = "default"
	claimName  = "data"
	claimSize  = "1Gi"
)

func (d *demo) startCluster(ctx context.Context) (err error) {
	d.cluster, err = cluster.Start(ctx, cluster.Options{
		Dir: filepath.Join(d.dir, "cluster"), Scheduler: d.keep || d.onNode, Nodes: d.onNode, Logf: d.logf,
	})
	if err != nil || !d.isPlayground() {
		return err
	}
	if err := d.cluster.InstallCRDs(ctx); err != nil {
		return err
	}
	// With a node the scheduler can place pods that users create during the demo.
	capacity := corev1.ResourceList{
		corev1.ResourceCPU: resource.MustParse("4"), corev1.ResourceMemory: resource.MustParse("8Gi"), corev1.ResourcePods: resource.MustParse("100"),
	}
	node := &corev1.Node{Name: "node-1", Status: corev1.NodeStatus{
		Capacity: capacity, Allocatable: capacity, Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
	}}
	nodes := d.cluster.Client().CoreV1().Nodes()
	if _, err := nodes.Create(ctx, node, metav1.CreateOptions{}); err != nil {
		return err
	}
	// The API server taints each new node as not ready, and the controller that would remove the taint does not run.
	if err := cluster.Modify(ctx, node.Name, nodes.Get, nodes.Update, func(node *corev1.Node) { node.Spec.Taints = nil }); err != nil {
		return err
	}
	csiNode := &storagev1.CSINode{Name: node.Name, Spec: storagev1.CSINodeSpec{
		Drivers: []storagev1.CSINodeDriver{{Name: driverName, NodeID: node.Name}},
	}}
	_, err = d.cluster.Client().StorageV1().CSINodes().Create(ctx, csiNode, metav1.CreateOptions{})
	return err
}

func (d *demo) startSidecar(ctx context.Context) (err error) {
	args := []string{"--socket=" + d.socket(), "--name=" + driverName}
	if d.onNode {
		args = append(args, "--dir="+filepath.Join(d.dir, "volumes"), "--registration="+node.RegistrationDir)
	}
	d.driver, err = cluster.StartProcess(cluster.Command{
		Name: "memdriver", Path: filepath.Join(d.binDir, "memdriver"), LogFile: filepath.Join(d.dir, "memdriver.log"), Args: args,
	})
	if err != nil {
		return err
	}
	err = d.driver.WaitReady(ctx, func(context.Context) error {
		_, err := os.Stat(d.socket())
		return err
	})
	if err != nil {
		return err
	}
	d.logf("the driver is listening")
	d.callsShown = len(d.driver.Log())
	port, err := cluster.FreePort()
	if err != nil {
		return err
	}
	d.endpoint = fmt.Sprintf("127.0.0.1:%d", port)
	if d.isPlayground() {
		if err := d.startProxy(); err != nil {
			return err
		}
	}
	return d.startProvisioner(ctx)
}

// startProvisioner starts csi-provisioner and waits until it is ready.
func (d *demo) startProvisioner(ctx context.Context) (err error) {
	args := []string{"--csi-address=" + d.sidecarSocket(), "--http-endpoint=" + d.endpoint, "-v=4"}
	if d.isPlayground() {
		// The commands find a sidecar by its leader lease, and one example restores a snapshot of another namespace.
		args = append(args, "--leader-election", "--feature-gates=CrossNamespaceVolumeDataSource=true")
	}
	d.provisioner, err = cluster.StartProcess(cluster.Command{
		Name: "csi-provisioner", Path: filepath.Join(d.binDir, "csi-provisioner"), LogFile: filepath.Join(d.dir, "csi-provisioner.log"),
		Args: args, Env: []string{"KUBECONFIG=" + d.cluster.Kubeconfig()},
	})
	if err != nil {
		return err
	}
	if err := d.writePID(); err != nil {
		return err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	err = d.provisioner.WaitReady(ctx, func(ctx context.Context) error { return d.checkReady(ctx, "http://"+d.endpoint+"/readyz") })
	if err != nil {
		return err
	}
	d.logf("csi-provisioner is ready")
	return nil
}

func (d *demo) createClaim(ctx context.Context) error {
	client := d.cluster.Client()
	class := &storagev1.StorageClass{Name: className, Provisioner: driverName}
	if _, err := client.StorageV1().StorageClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
		return err
	}
	claim := &corev1.PersistentVolumeClaim{
		Name: claimName,
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &class.Name,
			AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:        corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse(claimSize)}},
		},
	}
	if _, err := client.CoreV1().PersistentVolumeClaims(namespace).Create(ctx, claim, metav1.CreateOptions{}); err != nil {
		return err
	}
	d.logf("PVC %s/%s requests %s from StorageClass %s", namespace, claimName, claimSize, className)
	return nil
}

func (d *demo) waitBound(ctx context.Context) error {
	begin := time.Now()
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	err := d.provisioner.WaitReady(ctx, func(ctx context.Context) error {
		claim, err := d.cluster.Client().CoreV1().PersistentVolumeClaims(namespace).Get(ctx, claimName, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if claim.Status.Phase != corev1.ClaimBound {
			return fmt.Errorf("the PVC is %s", claim.Status.Phase)
		}
		d.pvName = claim.Spec.VolumeName
		return nil
	})
	if err != nil {
		return err
	}
	d.logf("Bound to %s after %d ms", d.pvName, time.Since(begin).Milliseconds())
	return nil
}

func (d *demo) deleteClaim(ctx context.Context) error {
	begin := time.Now()
	client := d.cluster.Client().CoreV1()
	if err := client.PersistentVolumeClaims(namespace).Delete(ctx, claimName, metav1.DeleteOptions{}); err != nil {
		return err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	err := d.provisioner.WaitReady(ctx, func(ctx context.Context) error {
		_, err := client.PersistentVolumes().Get(ctx, d.pvName, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil
		}
		return errors.Join(err, fmt.Errorf("%s still exists", d.pvName))
	})
	if err != nil {
		return err
	}
	d.logf("the PVC and its PV are gone after %d ms", time.Since(begin).Milliseconds())
	d.showCalls() // Before volumes adds a call.
	volumes, err := d.volumes(ctx)
	if err != nil {
		return err
	}
	if len(volumes) > 0 {
		return fmt.Errorf("the driver still has the volumes %v", volumes)
	}
	d.logf("the driver has no volumes")
	return nil
}

// volumes returns the IDs of the driver's volumes.
func (d *demo) volumes(ctx context.Context) ([]string, error) {
	conn, err := csiproxy.Dial(d.socket())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ids, err := csiproxy.VolumeIDs(ctx, conn)
	return ids.UnsortedList(), err
}

func (d *demo) socket() string { return filepath.Join(d.dir, "csi.sock") }

// sidecarSocket returns the socket that csi-provisioner calls.
func (d *demo) sidecarSocket() string {
	if d.isPlayground() {
		return filepath.Join(d.dir, "proxy.sock")
	}
	return d.socket()
}

func (d *demo) metricsURL() string { return "http://" + d.endpoint + "/metrics" }

// checkReady returns an error unless the URL responds with 200.
func (d *demo) checkReady(ctx context.Context, url string) error {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s returned %s", url, response.Status)
	}
	return nil
}

// withTimeout limits a step to one minute. Steps normally take about a second.
func withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, time.Minute, errors.New("timed out after one minute"))
}
