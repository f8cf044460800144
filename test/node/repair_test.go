//go:build node

package node

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// requireAttachments makes Kubernetes attach the driver's volumes, and imitates the external-attacher,
// which refuses a Terminating PersistentVolume.
func (s *environment) requireAttachments(t *testing.T) {
	t.Helper()
	driver := CSIDriver(s.Driver.Name())
	driver.Spec.AttachRequired = new(true)
	if err := s.Client.StorageV1().CSIDrivers().Delete(t.Context(), driver.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	cluster.Create(t, s.Client.StorageV1().CSIDrivers().Create, driver)

	attachments := s.Client.StorageV1().VolumeAttachments()
	go wait.UntilWithContext(t.Context(), func(ctx context.Context) {
		list, err := attachments.List(ctx, metav1.ListOptions{})
		if err != nil {
			return
		}
		for _, a := range list.Items {
			pv, err := s.Client.CoreV1().PersistentVolumes().Get(ctx, *a.Spec.Source.PersistentVolumeName, metav1.GetOptions{})
			if err == nil && pv.DeletionTimestamp == nil && !a.Status.Attached {
				a.Status.Attached = true
				_, _ = attachments.UpdateStatus(ctx, &a, metav1.UpdateOptions{}) // The next round tries again.
			}
		}
	}, 200*time.Millisecond)
}

// A volume gets a new PersistentVolume even if it is never attached, or the old one would go with its PVC.
func TestStatefulSetSurvivesTheDeletionOfItsPV(t *testing.T) {
	for _, attaches := range []bool{true, false} {
		t.Run(fmt.Sprint("attachRequired=", attaches), func(t *testing.T) {
			driver := newEnvironment(t, memdriver.Config{})
			if attaches {
				driver.requireAttachments(t)
			}
			followAdviceForDeletedPV(t, driver.withNewNamespace(t))
		})
	}
}

func followAdviceForDeletedPV(t *testing.T, s *environment) {
	const pod, claim = "set-0", "data-set-0"
	ws := manual.NewWorkstation(t, s.World)
	kubectl := func(arguments string) string { return ws.Run("kubectl -n " + s.Namespace + " " + arguments) }
	s.createSet(t, s.class, 1, writeOrRead)
	s.waitForLog(t, pod, func(log string) bool { return log == "written\n" })
	_, old := s.Bound(t, claim)

	kubectl("delete --wait=false pv " + old.Name)
	ws.Obey("kubectl csi-provisioner explain sts/set -n " + s.Namespace)

	_, pv := s.Bound(t, claim)
	if pv.UID == old.UID {
		t.Fatal("the PersistentVolume was not recreated")
	}
	kubectl("exec " + pod + " -- sh -c 'echo repaired >> /data/file'")
	if log := kubectl("logs " + pod); strings.TrimSpace(log) != "written" {
		t.Errorf("the pod has restarted, and its log is %q", log)
	}

	// The successor has to mount and attach the volume again, as it would on another node.
	kubectl(`patch sts/set -p '{"spec":{"replicas":0,"persistentVolumeClaimRetentionPolicy":{"whenScaled":"Retain"}}}'`)
	kubectl("wait --for=delete --timeout=5m pod/" + pod)
	await.Eventually(t, "the volume is detached", func(ctx context.Context) (bool, error) {
		list, err := s.Client.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
		return err == nil && len(list.Items) == 0, err
	})
	s.scaleSet(t, 1)
	s.waitForLog(t, pod, func(log string) bool { return log == "kept\nrepaired\n" })

	kubectl("patch pv " + pv.Name + restoreDelete)
	kubectl("delete sts/set")
	s.waitPVDeleted(t, pv.Name)
}
