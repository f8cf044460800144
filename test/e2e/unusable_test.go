package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// withSnapshot starts a sidecar, and returns the class of the claim "source", which has the snapshot "snap".
func withSnapshot(t *testing.T, habits memdriver.Habits, args ...string) (s *environment, class string) {
	t.Helper()
	s = withDriver(t, memdriver.Config{Habits: habits})
	s.sidecar = sidecar.Start(t, s.Options(args...))
	class = s.Class(t, fixture.Class("c"))
	s.Claim(t, fixture.Claim("source").Class(class))
	s.createSnapshot("snap", "source", "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection")
	s.Driver.ForgetCalls()
	return s, class
}

// The test acts as the snapshot controller, which keeps the snapshot for a Pending claim and annotates its content.
func TestSnapshotIsDeletedWhileItsRestoreFails(t *testing.T) {
	t.Parallel()
	s, class := withSnapshot(t, memdriver.Habits{})
	repair := s.Driver.Add(memdriver.Fail("CreateVolume", codes.Internal, 0))
	s.Claim(t, fixture.Claim("restored").Class(class).FromSnapshot("snap"))
	s.waitForCreates(1)

	client := s.snapshotClient().SnapshotV1()
	if err := client.VolumeSnapshots(s.Namespace).Delete(t.Context(), "snap", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	contents := client.VolumeSnapshotContents()
	if err := cluster.Modify(t.Context(), s.Namespace+"-snap", contents.Get, contents.Update, func(live *snapv1.VolumeSnapshotContent) {
		metav1.SetMetaDataAnnotation(&live.ObjectMeta, "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted", "yes")
	}); err != nil {
		t.Fatal(err)
	}
	// The next call may come from an attempt that has read the content before. The one after it cannot.
	s.Driver.ForgetCalls()
	s.waitForCreates(2)
	repair()
	s.Bound(t, "restored")
}

func TestRestoreTimesOutAndTheDriverOmitsTheSourceOfAnExistingVolume(t *testing.T) {
	t.Parallel()
	s, class := withSnapshot(t, memdriver.Habits{SourceOnlyWhenNew: true}, "--restore-timeout=3s", "--retry-interval-max=30m")
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits.MakingTime = time.Hour })
	s.Claim(t, fixture.Claim("restored").Class(class).FromSnapshot("snap"))
	s.waitForCreates(1)
	s.Driver.Change(func(cfg *memdriver.Config) { cfg.Habits.MakingTime = 0 })

	_, pv := s.Bound(t, "restored")
	deletes := s.Driver.Calls("DeleteVolume")
	if len(deletes) == 0 || deletes[0].Key == pv.Spec.CSI.VolumeHandle {
		t.Errorf("deletions %v, want that of the first volume, whose answer lacked the source", deletes)
	}
	s.wantVolumeCount(2)
}

func TestTooSmallVolumeIsKeptIfItsClassSaysRetain(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	s.sidecar = sidecar.Start(t, s.Options())
	repair := s.Driver.Add(memdriver.Size(1000, 0))
	s.Claim(t, fixture.Claim("data").Class(s.Class(t, fixture.Class("c").Policy(corev1.PersistentVolumeReclaimRetain))))

	s.waitForLog("Look for a volume in the storage system")
	handle := s.Driver.Volumes()[0].ID
	s.waitForFailure("data", "StorageClass specifies Retain", handle)
	await.Eventually(t, "the report is counted", func(ctx context.Context) (bool, error) {
		const kept = `controller_volumes_reported_total{reason="kept"} `
		_, page, err := s.sidecar.Get(ctx, "/metrics")
		return strings.Contains(page, kept) && !strings.Contains(page, kept+"0"), err
	})

	repair() // as if the volume was expanded in the storage system
	if got := s.onlyVolume("data").ID; got != handle || len(s.Driver.Calls("DeleteVolume")) > 0 {
		t.Errorf("the claim has volume %s, want %s and no DeleteVolume", got, handle)
	}
}
