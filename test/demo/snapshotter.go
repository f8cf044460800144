package main

import (
	"context"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/csi-sidecars/external-provisioner/test/util/csiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// snapshotter imitates the snapshot controller and csi-snapshotter as far as a restore needs them: it takes the snapshots of
// bound claims. It deletes none. The real programs are built only for the demo with a node.
type snapshotter struct {
	core      kubernetes.Interface
	snapshots snapclientset.Interface
	driver    *grpc.ClientConn
}

func newSnapshotter(config *rest.Config, socket string) (s *snapshotter, err error) {
	s = &snapshotter{}
	if s.core, err = kubernetes.NewForConfig(config); err != nil {
		return nil, err
	}
	if s.snapshots, err = snapclientset.NewForConfig(config); err != nil {
		return nil, err
	}
	s.driver, err = csiproxy.Dial(socket)
	return s, err
}

func (s *snapshotter) close() { _ = s.driver.Close() } // Nothing uses the connection any more.

// takeAll takes the snapshots that have no status yet. What fails is logged, and left to the next call.
func (s *snapshotter) takeAll(ctx context.Context, logf func(format string, args ...any)) {
	list, err := s.snapshots.SnapshotV1().VolumeSnapshots("").List(ctx, metav1.ListOptions{})
	if err != nil {
		if ctx.Err() == nil {
			logf("list snapshots: %v", err)
		}
		return
	}
	for _, snapshot := range list.Items {
		if snapshot.Status != nil || snapshot.Spec.Source.PersistentVolumeClaimName == nil {
			continue
		}
		if err := s.take(ctx, &snapshot); err != nil && ctx.Err() == nil {
			logf("snapshot %s/%s: %v", snapshot.Namespace, snapshot.Name, err)
		}
	}
}

// take takes a snapshot, unless its claim is missing or not bound yet.
func (s *snapshotter) take(ctx context.Context, snapshot *snapv1.VolumeSnapshot) error {
	core := s.core.CoreV1()
	claim, err := core.PersistentVolumeClaims(snapshot.Namespace).Get(ctx, *snapshot.Spec.Source.PersistentVolumeClaimName, metav1.GetOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	if claim.Status.Phase != corev1.ClaimBound {
		return nil
	}
	pv, err := core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if pv.Spec.CSI == nil {
		return fmt.Errorf("%s is no CSI volume", pv.Name)
	}
	name := "snapcontent-" + string(snapshot.UID)
	taken, err := csi.NewControllerClient(s.driver).CreateSnapshot(ctx, &csi.CreateSnapshotRequest{Name: name, SourceVolumeId: pv.Spec.CSI.VolumeHandle})
	if err != nil {
		return err
	}
	if err := s.saveContent(ctx, fixture.Content(name).Driver(driverName).For(snapshot).Handle(taken.GetSnapshot().GetSnapshotId()).Obj()); err != nil {
		return err
	}
	snapshot.Status = fixture.Snapshot(snapshot.Name).Ready(name, pv.Spec.Capacity.Storage().String()).Obj().Status
	_, err = s.snapshots.SnapshotV1().VolumeSnapshots(snapshot.Namespace).UpdateStatus(ctx, snapshot, metav1.UpdateOptions{})
	return err
}

// saveContent creates a VolumeSnapshotContent with its status, or gives the status to the one of an earlier attempt.
func (s *snapshotter) saveContent(ctx context.Context, content *snapv1.VolumeSnapshotContent) error {
	contents := s.snapshots.SnapshotV1().VolumeSnapshotContents()
	saved, err := contents.Create(ctx, content, metav1.CreateOptions{})
	if apierrors.IsAlreadyExists(err) {
		saved, err = contents.Get(ctx, content.Name, metav1.GetOptions{})
	}
	if err != nil {
		return err
	}
	saved.Status = content.Status
	_, err = contents.UpdateStatus(ctx, saved, metav1.UpdateOptions{})
	return err
}
