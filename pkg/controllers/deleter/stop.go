package deleter

import (
	"context"
	"sync"

	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// finishRemovals runs at shutdown. It tries once more to remove the PersistentVolumes (PVs) whose
// volume the driver has already deleted, so that the next process needn't call DeleteVolume again.
func (c *Controller) finishRemovals(workCtx context.Context) {
	graceCtx, cancel := context.WithTimeout(workCtx, removalGrace)
	defer cancel()

	var workers sync.WaitGroup
	for _, name := range c.states.where(func(s state) bool { return s.outlivesVolume() && !s.removalDenied }) {
		workers.Go(func() { loop.GuardFunc(graceCtx, "drain", func() { c.finishRemoval(graceCtx, name) }) })
	}
	workers.Wait()
}

func (c *Controller) finishRemoval(ctx context.Context, name string) {
	if pv := c.cache.PV(name); pv != nil && c.states.get(pv.UID).outlivesVolume() {
		c.sync(ctx, name)
	}
}

// logUnfinished names the PVs that outlive their volume until the next process removes them.
func (c *Controller) logUnfinished(workCtx context.Context) {
	for _, name := range c.states.where(state.outlivesVolume) {
		if pv := c.cache.PV(name); pv != nil {
			logger := klog.FromContext(shared.LogContext(workCtx, pv, c.reader.HandleOf(pv)))
			logger.Info("The volume is deleted, its PersistentVolume is left to the next process")
		}
	}
}
