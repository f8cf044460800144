package nodecleanup

import (
	"context"
	"fmt"
	"time"

	"k8s.io/klog/v2"
)

// Run cleans up until stop ends; an object whose clean-up has begun is then finished with work. Only one instance may run for all nodes.
// It may be called again after it has returned, and then starts from the beginning.
func (c *Controller) Run(stop, work context.Context) error {
	if err := c.registerHandlers(); err != nil {
		return fmt.Errorf("nodecleanup: %w", err)
	}
	klog.FromContext(stop).Info("Cleaning up after nodes", "driver", c.cfg.Driver)
	c.histories = histories{}
	ticker := time.NewTicker(c.cfg.Interval)
	defer ticker.Stop()
	for {
		select {
		case <-stop.Done():
			return nil
		case <-ticker.C:
			c.round(stop, work)
		}
	}
}
