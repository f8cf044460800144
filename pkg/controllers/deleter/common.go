package deleter

import (
	"cmp"
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/kubernetes"
	storagehelpers "k8s.io/component-helpers/storage/volume"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/events"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// common is what the Controller and its protector both use.
type common struct {
	cache        lookup.Cache
	settings     provisioning.Settings
	client       kubernetes.Interface
	reader       *lookup.Reader
	pvFinalizers *cluster.PVFinalizers
	provisioner  provisioner
	events       *events.Recorder

	states     *states
	classReads sharedRead[*storagev1.StorageClass]
}

// loggerFor returns a logger that names the PVC, the PV and the volume's handle. Once the PV is gone,
// only the log says whose volume was deleted or kept.
func (c *common) loggerFor(ctx context.Context, pv *corev1.PersistentVolume) klog.Logger {
	claim := guard.ClaimOf(pv)
	return klog.LoggerWithValues(klog.FromContext(ctx),
		"PVC", klog.KRef(claim.Namespace, claim.Name), "PV", klog.KObj(pv), "volumeHandle", c.reader.HandleOf(pv))
}

// classOf returns the cached StorageClass of pv; nil for none.
func (c *common) classOf(pv *corev1.PersistentVolume) *storagev1.StorageClass {
	return c.cache.Class(storagehelpers.GetPersistentVolumeClass(pv))
}

// delayOf returns the delete delay of pv, which has that class.
func (c *common) delayOf(pv *corev1.PersistentVolume, class *storagev1.StorageClass) provisioning.DeletionDelay {
	s := c.states.get(pv.UID)
	return c.settings.DeletionDelay(s.applyTo(pv, class), class, cmp.Or(s.releaseSeen, time.Now()))
}

// isInDelay reports whether the delete delay holds pv, according to the caches.
func (c *common) isInDelay(pv *corev1.PersistentVolume) bool {
	return c.delayOf(pv, c.classOf(pv)).Holds(c.correctedNow(pv))
}

// postponement returns how much later the waits of pv end, because the local clock is ahead of the API server's.
func (c *common) postponement(pv *corev1.PersistentVolume, now time.Time) time.Duration {
	return serverclock.Of(c.client).Postponement(pv, cmp.Or(c.states.get(pv.UID).releaseSeen, now), now)
}

// correctedNow returns the current time for comparisons with the release of pv and with the end of its delay.
func (c *common) correctedNow(pv *corev1.PersistentVolume) time.Time {
	now := time.Now()
	return now.Add(-c.postponement(pv, now))
}

// releasedAt returns when pv was released or, if it does not tell, when this process saw that.
func (c *common) releasedAt(pv *corev1.PersistentVolume) time.Time {
	if at := pv.Status.LastPhaseTransitionTime; !at.IsZero() {
		return at.Time
	}
	return cmp.Or(c.states.get(pv.UID).releaseSeen, time.Now())
}

func (c *common) isOursOfClass(pv *corev1.PersistentVolume, className string) bool {
	return storagehelpers.GetPersistentVolumeClass(pv) == className && c.settings.OursPV(pv)
}
