package capacity

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

// warnAgainAfter keeps the Warning alive while the refusals last. The API server drops an event after an hour.
const warnAgainAfter = 30 * time.Minute

// warnOfRefusal records one Warning on a class for which the driver has refused GetCapacity. The scheduler
// tells a pod only that no node has enough storage, and without a selected node the claim gets no event of ours.
//
// The message names no segment, so that the instances of all nodes share one event. The log has each segment.
func (c *Controller) warnOfRefusal(class *storagev1.StorageClass, err error) {
	if c.cfg.Recorder == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, recent := c.warned.Get(class.UID); recent {
		return
	}
	c.warned.Set(class.UID, struct{}{}, warnAgainAfter)
	c.cfg.Recorder.Eventf(class, corev1.EventTypeWarning, "CapacityUnknown",
		"Driver %s rejected GetCapacity for this StorageClass. Its published capacity is missing or outdated, so pods might not be scheduled: %v",
		c.id.driver, err)
}

// deleteIfOfEarlierClass deletes the object of a pair if it was published for an earlier class of the
// same name. The driver has refused the new class, so that object would otherwise stay forever.
func (c *Controller) deleteIfOfEarlierClass(ctx context.Context, key Key, refused *storagev1.StorageClass) error {
	if v := c.view(key); v.object != nil && v.classUID != refused.UID {
		return c.delete(ctx, v.object)
	}
	return nil
}

// isRefusal reports whether the driver has answered with a final error. A busy or absent driver is no fault of the class.
func isRefusal(err error) bool { return outcome.OfCreate(err, false) == outcome.Failed }
