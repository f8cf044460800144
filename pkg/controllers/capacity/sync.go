package capacity

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// writeGrace is how long a write may continue after a stop: enough for a request that was sent, not for one that waits for the
// rate limiter.
const writeGrace = time.Second

// process brings one pair up to date if it is due.
func (c *Controller) process(ctx context.Context, key Key) loop.Result {
	begun := time.Now()
	if next, due := c.begin(key, begun); !due {
		return next
	}
	asking, cancel := loop.UntilStop(ctx, 0)
	defer cancel()
	writing, cancel := loop.UntilStop(ctx, writeGrace)
	defer cancel()
	if err := c.sync(asking, writing, key); err != nil {
		if asking.Err() == nil {
			klog.FromContext(ctx).Error(err, "Cannot update the storage capacity, trying again")
		}
		return loop.Requeue()
	}
	c.loop.Forget(key)
	c.change(func(s *state) { s.end(key, begun) })
	next, _ := c.begin(key, time.Now())
	return next
}

// begin begins the work on a pair if it is due. If not, next is what follows for it.
func (c *Controller) begin(key Key, now time.Time) (next loop.Result, due bool) {
	var wait time.Duration
	var needed bool
	c.change(func(s *state) { wait, needed = s.begin(key, now) })
	if !needed {
		return loop.Done(), false
	}
	return loop.RequeueAfter(wait), wait == 0
}

// sync deletes the surplus objects of a pair, and updates the one that stays. asking is for calls to the driver, writing for
// requests to the API server.
func (c *Controller) sync(asking, writing context.Context, key Key) error {
	v := c.view(key)
	var errs []error
	for _, object := range v.surplus {
		errs = append(errs, c.delete(writing, object))
	}
	if v.desired {
		errs = append(errs, c.publish(asking, writing, key))
	}
	return errors.Join(errs...)
}

func (c *Controller) view(key Key) view {
	var v view
	c.change(func(s *state) { v = s.view(key, time.Now()) })
	return v
}

// publish reads the capacity of a pair from the driver and writes it to the API server, unless asking has ended by then.
func (c *Controller) publish(asking, writing context.Context, key Key) error {
	class := c.cfg.Classes.Class(key.Class)
	if class == nil || !eligible(class, c.id.driver, c.cfg.ForImmediateBinding) {
		return nil // classChanged follows
	}
	parameters, err := volume.Parameters(class.Parameters)
	if err != nil {
		return fmt.Errorf("parameters of class %q: %w", key.Class, err)
	}
	answer, err := c.cfg.Driver.GetCapacity(asking, &csi.GetCapacityRequest{Parameters: parameters, AccessibleTopology: key.Segment.CSI()})
	if outcome.Code(err) == codes.Unimplemented {
		c.unimplemented.Do(func() {
			klog.FromContext(asking).Info("The driver does not implement GetCapacity: no capacity is published, existing objects stay, and it is called again at each poll",
				"driver", c.id.driver, "pollInterval", c.cfg.PollInterval)
		})
		return nil
	}
	var a amount
	if err == nil {
		a, err = amountOf(answer)
	}
	if err == nil {
		err = context.Cause(asking)
	}
	if err != nil {
		return fmt.Errorf("capacity of class %q in segment %q: %w", key.Class, key.Segment, err)
	}
	// The pair may have changed during the call.
	if v := c.view(key); v.desired {
		return c.write(writing, v, plan(v, c.id, a))
	}
	return nil
}
