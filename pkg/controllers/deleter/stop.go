package deleter

import (
	"context"
	"sync"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvlog"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

// finishRemovals runs at shutdown. It tries once more to remove the PersistentVolumes (PVs) whose
// volume the driver has already deleted, so that the next process needn't call DeleteVolume again.
func (c *Controller) finishRemovals(work context.Context) {
	lastTry, cancel := context.WithTimeout(work, removalGrace)
	defer cancel()

	var workers sync.WaitGroup
	for _, name := range c.states.where(func(s state) bool { return s.halfDone() && !s.removalDenied }) {
		workers.Go(func() { loop.GuardFunc(lastTry, "drain", func() { c.finish(lastTry, name) }) })
	}
	workers.Wait()
}

// finish removes the PersistentVolume with that name if its volume is deleted.
func (c *Controller) finish(ctx context.Context, name string) {
	if pv := c.cache.PV(name); pv != nil && c.states.get(pv.UID).halfDone() {
		c.sync(ctx, name)
	}
}

// logUnfinished names the PVs that outlive their volume until the next process removes them.
func (c *Controller) logUnfinished(work context.Context) {
	for _, name := range c.states.where(state.halfDone) {
		if pv := c.cache.PV(name); pv != nil {
			logger := klog.FromContext(pvlog.NewContext(work, pv, c.reader.HandleOf(pv)))
			logger.Info("The volume is deleted, its PersistentVolume is left to the next process")
		}
	}
}
