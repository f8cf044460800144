package sidecar

import (
	"context"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// Snapshot waits until the claim is bound, and does the work of the snapshotter: it creates a snapshot in the driver,
// and a VolumeSnapshot and a VolumeSnapshotContent that are ready.
func (w *World) Snapshot(tb testing.TB, name, claim string) {
	tb.Helper()
	check := func(err error) {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
	}
	_, pv := w.Bound(tb, claim)
	connection, err := grpc.NewClient("unix://"+w.Driver.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	check(err)
	defer func() { _ = connection.Close() }()
	created, err := csi.NewControllerClient(connection).CreateSnapshot(tb.Context(),
		&csi.CreateSnapshotRequest{SourceVolumeId: pv.Spec.CSI.VolumeHandle, Name: name})
	check(err)

	client, err := snapclientset.NewForConfig(w.Cluster.Config())
	check(err)
	snapshots, contents := client.SnapshotV1().VolumeSnapshots(w.Namespace), client.SnapshotV1().VolumeSnapshotContents()
	snapshot := cluster.Create(tb, snapshots.Create, fixture.Snapshot(name).Namespace(w.Namespace).Of(claim).Obj())
	ready := fixture.Content(w.Namespace + "-" + name).Driver(w.Driver.Name()).For(snapshot).Handle(created.GetSnapshot().GetSnapshotId())
	content := cluster.Create(tb, contents.Create, ready.Obj())
	tb.Cleanup(func() { _ = contents.Delete(context.WithoutCancel(tb.Context()), content.Name, metav1.DeleteOptions{}) })
	content.Status = ready.Obj().Status
	_, err = contents.UpdateStatus(tb.Context(), content, metav1.UpdateOptions{})
	check(err)
	check(cluster.Modify(tb.Context(), name, snapshots.Get, snapshots.UpdateStatus, func(live *snapv1.VolumeSnapshot) {
		live.Status = fixture.Snapshot(name).Ready(content.Name, "1Gi").Obj().Status
	}))
}
