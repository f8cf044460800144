package capacity

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

// warnAgainAfter keeps the Warning alive while the refusals last. The API server drops an event after an hour.
const warnAgainAfter = 30 * time.Minute

// warnIfRefused records one Warning on the class if err is a final answer of the driver to GetCapacity. The scheduler
// tells a pod only that no node has enough storage, and without a selected node the claim gets no event of ours.
//
// The message names no segment, so that the instances of all nodes share one event. The log has each segment.
func (c *Controller) warnIfRefused(class *storagev1.StorageClass, err error) {
	if c.cfg.Recorder == nil || !isRefusal(err) {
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

// isRefusal reports whether the driver has answered with a final error. A busy or absent driver is no fault of the class.
func isRefusal(err error) bool { return outcome.OfCreate(err, false) == outcome.Failed }
