package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/node"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

const (
	snapshotName = "before"
	restoredName = "restored"
)

func (d *demo) startNode(ctx context.Context) (err error) {
	if err := d.cluster.InstallCRDs(ctx); err != nil {
		return err
	}
	d.node, err = node.Start(ctx, d.cluster, filepath.Join(d.binDir, "node"))
	if err != nil {
		return err
	}
	d.logf("%s is Ready", node.Name)
	if _, err := d.cluster.Client().StorageV1().CSIDrivers().Create(ctx, node.CSIDriver(driverName), metav1.CreateOptions{}); err != nil {
		return err
	}
	if _, err := d.node.StartSidecar("snapshot-controller", "snapshot-controller"); err != nil {
		return err
	}
	_, err = d.node.StartSidecar("csi-snapshotter", "csi-snapshotter", "--csi-address="+d.socket())
	return err
}

func (d *demo) writeData(ctx context.Context) error {
	return d.runPod(ctx, "writer", "echo 'written before the snapshot' > /data/file", claimName)
}

// runPod runs a shell command in a pod that mounts the claims, and prints its output.
func (d *demo) runPod(ctx context.Context, name, command string, claims ...string) error {
	pods := d.cluster.Client().CoreV1().Pods(namespace)
	if _, err := pods.Create(ctx, node.Pod(name, command, claims...), metav1.CreateOptions{}); err != nil {
		return err
	}
	begin := time.Now()
	limited, cancel := withTimeout(ctx)
	defer cancel()
	err := d.provisioner.WaitReady(limited, func(ctx context.Context) error {
		pod, err := pods.Get(ctx, name, metav1.GetOptions{})
		if err == nil && pod.Status.Phase != corev1.PodSucceeded {
			err = fmt.Errorf("pod %s is %s: %v", name, pod.Status.Phase, pod.Status.ContainerStatuses)
		}
		return err
	})
	if err != nil {
		return err
	}
	d.logf("pod %s ran for %d ms: %s", name, time.Since(begin).Milliseconds(), command)
	var output []byte
	err = d.provisioner.WaitReady(limited, func(ctx context.Context) (err error) { // kubelet may refuse at first
		output, err = pods.GetLogs(name, &corev1.PodLogOptions{}).DoRaw(ctx)
		return err
	})
	for line := range strings.Lines(string(output)) {
		d.println("  %s", line)
	}
	return err
}

func (d *demo) takeSnapshot(ctx context.Context) error {
	clients, err := snapclientset.NewForConfig(d.cluster.Config())
	if err != nil {
		return err
	}
	client := clients.SnapshotV1()
	class := &snapv1.VolumeSnapshotClass{
		Name: className, Driver: driverName, DeletionPolicy: snapv1.VolumeSnapshotContentDelete,
	}
	if _, err := client.VolumeSnapshotClasses().Create(ctx, class, metav1.CreateOptions{}); err != nil {
		return err
	}
	snapshot := fixture.Snapshot(snapshotName).Namespace(namespace).Of(claimName).Obj()
	snapshot.Spec.VolumeSnapshotClassName = &class.Name
	if _, err := client.VolumeSnapshots(namespace).Create(ctx, snapshot, metav1.CreateOptions{}); err != nil {
		return err
	}
	limited, cancel := withTimeout(ctx)
	defer cancel()
	err = d.provisioner.WaitReady(limited, func(ctx context.Context) error {
		snapshot, err := client.VolumeSnapshots(namespace).Get(ctx, snapshotName, metav1.GetOptions{})
		if err == nil && (snapshot.Status == nil || snapshot.Status.ReadyToUse == nil || !*snapshot.Status.ReadyToUse) {
			err = errors.New("the snapshot is not ready to use")
		}
		return err
	})
	if err != nil {
		return err
	}
	d.logf("snapshot %s is ready to use", snapshotName)
	return d.runPod(ctx, "overwriter", "echo 'written after the snapshot' > /data/file", claimName)
}

func (d *demo) restoreSnapshot(ctx context.Context) error {
	claim := fixture.Claim(restoredName).Class(className).Size(claimSize).FromSnapshot(snapshotName).Obj()
	if _, err := d.cluster.Client().CoreV1().PersistentVolumeClaims(namespace).Create(ctx, claim, metav1.CreateOptions{}); err != nil {
		return err
	}
	return d.runPod(ctx, "reader", "grep . /data/file /restored/file && grep -q before /restored/file", claimName, restoredName)
}

// deleteCopies deletes the pods, the snapshot and the restored claim, and waits until the snapshot and the restored volume are deleted.
func (d *demo) deleteCopies(ctx context.Context) error {
	clients, err := snapclientset.NewForConfig(d.cluster.Config())
	if err != nil {
		return err
	}
	core, snapshots := d.cluster.Client().CoreV1(), clients.SnapshotV1().VolumeSnapshots(namespace)
	o := metav1.DeleteOptions{}
	err = errors.Join(
		core.Pods(namespace).DeleteCollection(ctx, o, metav1.ListOptions{}),
		snapshots.Delete(ctx, snapshotName, o),
		core.PersistentVolumeClaims(namespace).Delete(ctx, restoredName, o))
	if err != nil {
		return err
	}
	ctx, cancel := withTimeout(ctx)
	defer cancel()
	return d.provisioner.WaitReady(ctx, func(ctx context.Context) error {
		if _, err := snapshots.Get(ctx, snapshotName, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return errors.Join(err, errors.New("the snapshot is still there"))
		}
		pvs, err := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
		if err == nil && len(pvs.Items) > 1 {
			err = errors.New("the restored volume is still there")
		}
		return err
	})
}
