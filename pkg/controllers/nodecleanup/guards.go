package nodecleanup

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// classCache is a Cache that has StorageClasses.
type classCache interface {
	Cache
	Class(name string) *storagev1.StorageClass
}

// claimCache is a Cache that finds the claims which ask for a volume by name.
type claimCache interface {
	ClaimsAskingFor(pvName string) []*corev1.PersistentVolumeClaim
}

// These are found by type assertions, which would fail in silence.
var (
	_ classCache = (*cluster.Informers)(nil)
	_ claimCache = (*cluster.Informers)(nil)
)

// judge asks the guards of a deletion whether the PersistentVolume may be removed. claim is the one with the name in
// its claimRef; nil if there is none, or if it was not read.
func (c *Controller) judge(r releasedPV, claim *corev1.PersistentVolumeClaim) guard.Verdict {
	v := provisioning.Volume{Name: r.pv.Name, PV: r.pv, Claim: guard.ClaimOf(r.pv)}
	if classes, ok := c.cfg.Cache.(classCache); ok {
		v.Class = classes.Class(storagehelpers.GetPersistentVolumeClass(r.pv))
	}
	objects := guard.Objects{
		Settings:      provisioning.Settings{Driver: c.cfg.Driver, InTree: c.cfg.InTree, DeleteDelay: c.cfg.DeleteDelay},
		Claim:         func(_, _ string) *corev1.PersistentVolumeClaim { return claim },
		Asking:        func(string) []*corev1.PersistentVolumeClaim { return nil },
		AttachmentsOf: c.cfg.Cache.AttachmentsOf,
		Complete: func(f *guard.Facts) {
			f.Delay = f.Settings.DeletionDelay(r.pv, v.Class, r.seen)
			f.Postponement = serverclock.Of(c.cfg.Client).Postponement(r.pv, r.seen, f.Now)
		},
	}
	if claims, ok := c.cfg.Cache.(claimCache); ok {
		objects.Asking = claims.ClaimsAskingFor
	}
	return objects.JudgeCleanup(v, time.Now())
}

// isCandidate reports whether the nodes of the PersistentVolume are worth reading, according to the caches.
func (c *Controller) isCandidate(r releasedPV) bool {
	verdict := c.judge(r, nil)
	// The attachments of a lost node go by themselves, so the grace period runs meanwhile.
	return verdict.Action == guard.Delete || verdict.Attachment != nil
}

// mayRemove reports whether no guard holds a PersistentVolume that was just read. It reads its claim too.
func (c *Controller) mayRemove(ctx context.Context, live releasedPV) (bool, error) {
	name := guard.ClaimOf(live.pv)
	claim, err := c.cfg.Client.CoreV1().PersistentVolumeClaims(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		claim = nil
	case err != nil:
		return false, fmt.Errorf("read PVC %s: %w", name, err)
	}
	return c.judge(live, claim).Action == guard.Delete, nil
}
