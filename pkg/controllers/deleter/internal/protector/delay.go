package protector

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file says which delete delay applies to a PersistentVolume (PV), and from when it counts. The
// delay is how long a released volume is kept before DeleteVolume is called.

// AddDelay completes the facts about a released volume with its delete delay. Annotations that the
// PV still has to get count as if it had them.
func (p *Protector) AddDelay(facts *deleteguard.PVFacts) {
	pv := facts.Volume.PV
	pvState := p.states.get(pv.UID)
	if annotated := pvState.applyTo(pv, facts.Volume.Class); annotated != pv {
		facts.Volume.PV = annotated
		facts.Volume.Directory = directory.OfPV(annotated)
	}
	facts.Delay = p.settings.DeletionDelay(facts.Volume.PV, facts.Volume.Class, cmp.Or(pvState.releaseSeen, facts.Now))
	facts.Postponement = p.postponement(pv, facts.Now)
}

// classOf returns the cached StorageClass of pv, or nil if there is none.
func (p *Protector) classOf(pv *corev1.PersistentVolume) *storagev1.StorageClass {
	return p.cache.Class(storagehelpers.GetPersistentVolumeClass(pv))
}

// delayOf returns the delete delay of pv, which has that class.
func (p *Protector) delayOf(pv *corev1.PersistentVolume, class *storagev1.StorageClass) provisioning.DeletionDelay {
	pvState := p.states.get(pv.UID)
	return p.settings.DeletionDelay(pvState.applyTo(pv, class), class, cmp.Or(pvState.releaseSeen, time.Now()))
}

// IsInDelay reports whether the delete delay holds pv, according to the caches.
func (p *Protector) IsInDelay(pv *corev1.PersistentVolume) bool {
	return volume.ShouldDelete(pv) && p.delayOf(pv, p.classOf(pv)).Holds(p.correctedNow(pv))
}

// postponement returns how much later the waits of pv end if our clock is ahead of the API server's.
func (p *Protector) postponement(pv *corev1.PersistentVolume, now time.Time) time.Duration {
	return p.reader.Clock.Postponement(pv, cmp.Or(p.states.get(pv.UID).releaseSeen, now), now)
}

// correctedNow returns the current time, set back if the local clock is ahead of the API server's.
// Use it for comparisons with the release of pv and with the end of its delay.
func (p *Protector) correctedNow(pv *corev1.PersistentVolume) time.Time {
	now := time.Now()
	return now.Add(-p.postponement(pv, now))
}

// ReleasedAt returns when pv was released. If its status doesn't say, it returns when this process
// saw the release.
func (p *Protector) ReleasedAt(pv *corev1.PersistentVolume) time.Time {
	if at := pv.Status.LastPhaseTransitionTime; !at.IsZero() {
		return at.Time
	}
	return cmp.Or(p.states.get(pv.UID).releaseSeen, time.Now())
}

// LiveClass reads the StorageClass of pv from the API server, and returns nil if there is none. If
// that read is forbidden, it returns the cached class.
func (p *Protector) LiveClass(ctx context.Context, pv *corev1.PersistentVolume) (*storagev1.StorageClass, error) {
	name := storagehelpers.GetPersistentVolumeClass(pv)
	if name == "" {
		return nil, nil //nolint:nilnil // The PV has no class.
	}

	class, err := p.classReads.Do(name, func() (*storagev1.StorageClass, error) {
		return cmp.Or(p.reader.DeletionClient, p.client).StorageV1().StorageClasses().Get(ctx, name, metav1.GetOptions{})
	})
	switch {
	case apierrors.IsNotFound(err):
		return nil, nil //nolint:nilnil // The class doesn't exist.
	case apierrors.IsForbidden(err):
		return p.cache.Class(name), nil
	}
	return class, err
}
