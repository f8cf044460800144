package nodecleanup

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// The checks in package deleteguard keep a PersistentVolume from being deleted too early. Some of them also
// apply to the PVs of lost nodes, such as the delete delay and the absence of VolumeAttachments. This
// file runs those checks.

// judge asks the guards whether the PersistentVolume may be removed. claim is the PVC that its
// claimRef names, and is nil if that doesn't exist or wasn't read.
func (c *Controller) judge(released releasedPV, claim *corev1.PersistentVolumeClaim) deleteguard.Verdict {
	volume := provisioning.BackingVolume{Name: released.pv.Name, PV: released.pv, Claim: deleteguard.ClaimOf(released.pv)}
	volume.Class = c.cfg.Cache.Class(storagehelpers.GetPersistentVolumeClass(released.pv))

	objects := deleteguard.Objects{
		Settings:      provisioning.Settings{Driver: c.cfg.Driver, InTree: c.cfg.InTree, DeleteDelay: c.cfg.DeleteDelay},
		Claim:         func(_, _ string) *corev1.PersistentVolumeClaim { return claim },
		Asking:        c.cfg.Cache.ClaimsAskingFor,
		AttachmentsOf: c.cfg.Cache.AttachmentsOf,
		// Complete adds the delete delay, and the extra wait that makes up for a fast local clock.
		Complete: func(f *deleteguard.PVFacts) {
			f.Delay = f.Settings.DeletionDelay(released.pv, volume.Class, released.seen)
			f.Postponement = c.cfg.Clock.Postponement(released.pv, released.seen, f.Now)
		},
	}
	return objects.JudgeCleanup(volume, time.Now())
}

// isCandidate reports whether the caches suggest that the PersistentVolume could be removed, so
// that it is worth asking the API server for its nodes.
func (c *Controller) isCandidate(released releasedPV) bool {
	verdict := c.judge(released, nil)
	// A VolumeAttachment doesn't rule the PV out yet. The attachments of a lost node disappear without
	// our help, and the grace period can already run in the meantime.
	return verdict.Action == deleteguard.Delete || verdict.Attachment != nil
}

// mayRemove reports whether the guards permit the removal of a PersistentVolume. The caller has just
// read the PV from the API server, and mayRemove reads its claim from there too.
func (c *Controller) mayRemove(ctx context.Context, live releasedPV) (bool, error) {
	name := deleteguard.ClaimOf(live.pv)
	claim, err := c.cfg.Client.CoreV1().PersistentVolumeClaims(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		claim = nil
	case err != nil:
		return false, fmt.Errorf("read PVC %s: %w", name, err)
	}
	return c.judge(live, claim).Action == deleteguard.Delete, nil
}
