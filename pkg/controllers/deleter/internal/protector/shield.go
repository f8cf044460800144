package protector

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file adds the shield, which hides a PersistentVolume (PV) from external-provisioner during its
// delete delay, and removes one that isn't needed anymore. The deleter removes it before DeleteVolume.

// lacksShield reports whether pv has to get the shield if its delete delay holds it.
func (p *Protector) lacksShield(pv *corev1.PersistentVolume) bool {
	// A PV that is ours only through migrated-to would lose its owner.
	return !shield.Has(pv) && shield.Fits(pv) && p.settings.OursPV(shield.Add(pv).AppliedTo(pv)) && !p.reader.OnOtherNode(pv)
}

// hasStaleShield reports whether this process has to remove the shield of pv.
func (p *Protector) hasStaleShield(pv *corev1.PersistentVolume) bool {
	return shield.IsStale(pv) && !p.reader.OnOtherNode(pv)
}

// errDeleting postpones the shield, because the driver may read the annotation during DeleteVolume.
var errDeleting = errors.New("an attempt to delete the volume is running")

// addShield writes the shield, the finalizer and the annotations in one request.
func (p *Protector) addShield(ctx context.Context, pv *corev1.PersistentVolume, missing annotations) (loop.Result, error) {
	pvState := p.states.update(pv.UID, pv.Name, func(s *state) {
		s.isShielding = !s.isDeleting && s.shieldedVersion != pv.ResourceVersion
	})
	if pvState.isDeleting {
		return loop.RequeueAfter(time.Second), errDeleting
	}
	if !pvState.isShielding { // The cache doesn't show the last write yet.
		return loop.Done(), nil
	}
	defer p.states.update(pv.UID, pv.Name, func(s *state) { s.isShielding = false })

	change := shield.Add(pv)
	if pvState.intactFor == pv.Spec.ClaimRef.UID {
		change = shield.AddWithProof(pv)
	}
	next, err := p.changeFinalizer(ctx, pv, volume.AddFinalizer, missing, change)
	if err == nil {
		p.states.update(pv.UID, pv.Name, func(s *state) { s.shieldedVersion = pv.ResourceVersion })
	}
	return next, err
}

// BeginDeletion keeps the shield off pv until EndDeletion, and withholds the proof from any later one. It
// returns false while a shield is being written, because that could arrive after the deleter has read the PV.
func (p *Protector) BeginDeletion(pv *corev1.PersistentVolume) bool {
	return p.states.update(pv.UID, pv.Name, func(s *state) {
		s.intactFor = ""
		s.isDeleting = !s.isShielding
	}).isDeleting
}

// EndDeletion must follow each BeginDeletion that has returned true.
func (p *Protector) EndDeletion(pv *corev1.PersistentVolume) {
	p.states.update(pv.UID, pv.Name, func(s *state) { s.isDeleting = false })
}

// isRefusal reports whether RBAC or an admission policy has rejected or undone a write.
func isRefusal(err error) bool {
	return apierr.Refused(err) || errors.Is(err, cluster.ErrNotGranted) || errors.Is(err, cluster.ErrUndone)
}
