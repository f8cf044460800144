package capacity

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	storageclient "k8s.io/client-go/kubernetes/typed/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

// writeGrace is how long the write of a CSIStorageCapacity object may continue during a shutdown.
// It is enough for a request that has been sent, but not for one that waits for the rate limiter.
const writeGrace = time.Second

// process is the workqueue's handler. It updates the object for one pair of StorageClass and
// topology segment, if a poll or a retry is due or an event has asked for a refresh.
func (c *Controller) process(ctx context.Context, key Key) loop.Result {
	begun := time.Now()
	if result, isDue := c.begin(key, begun); !isDue {
		return result
	}

	// A shutdown cancels calls to the driver at once, but gives writes time to finish.
	driverCtx, cancel := loop.UntilStop(ctx)
	defer cancel()
	writeCtx, cancel := loop.UntilAfterStop(ctx, writeGrace)
	defer cancel()
	if err := c.sync(driverCtx, writeCtx, key); err != nil {
		if driverCtx.Err() == nil {
			klog.FromContext(ctx).Error(err, "Failed to update the storage capacity; retrying")
		}
		return loop.Requeue()
	}

	c.loop.Forget(key) // Reset the backoff.
	c.change(func(s *state) { s.end(key, begun) })
	result, _ := c.begin(key, time.Now()) // Find out when the pair is due again.
	return result
}

// begin reports whether the pair must be refreshed now. If not, result tells the queue when to bring
// the key back: after the rest of its wait, or never if there is nothing to publish or delete.
func (c *Controller) begin(key Key, now time.Time) (result loop.Result, isDue bool) {
	var wait time.Duration
	var needed bool
	c.change(func(s *state) { wait, needed = s.begin(key, now) })
	if !needed {
		return loop.Done(), false
	}
	return loop.RequeueAfter(wait), wait == 0
}

// sync deletes the duplicate and obsolete objects of a pair, and updates the one that stays.
// driverCtx is for calls to the driver, and writeCtx is for writes to the API server.
func (c *Controller) sync(driverCtx, writeCtx context.Context, key Key) error {
	pair := c.view(key)
	var errs []error
	for _, object := range pair.surplus {
		errs = append(errs, c.delete(writeCtx, object))
	}
	if pair.desired {
		errs = append(errs, c.publish(driverCtx, writeCtx, key))
	}
	return errors.Join(errs...)
}

func (c *Controller) view(key Key) view {
	var v view
	c.change(func(s *state) { v = s.view(key, time.Now()) })
	return v
}

// publish gets a pair's capacity from the driver and writes it, unless driverCtx has ended by then.
func (c *Controller) publish(driverCtx, writeCtx context.Context, key Key) error {
	class := c.cfg.Classes.Class(key.Class)
	if class == nil || !eligible(class, c.id.driver, c.cfg.ForImmediateBinding) {
		return nil // classChanged is about to remove the pair.
	}

	// Unlike CreateVolume, this call includes the reserved parameters, because some drivers use
	// them to find their Secret.
	answer, err := c.cfg.Driver.GetCapacity(driverCtx, &csi.GetCapacityRequest{
		Parameters:         class.Parameters,
		AccessibleTopology: key.Segment.CSI(),
	})
	var reported amount
	if isRefusal(err) { // The driver has rejected the call, so warn without waiting for more failures.
		c.warn(class, "GetCapacity", err)
	} else if err == nil {
		reported, err = amountOf(answer)
	}

	if driverCtx.Err() != nil { // A call that a shutdown has canceled says nothing about the class.
		return context.Cause(driverCtx)
	}
	if err != nil {
		return errors.Join(c.reportCallFailure(driverCtx, key, class, err), c.deleteIfOfEarlierClass(writeCtx, key, class))
	}

	// The pair may have changed during the call.
	pair := c.view(key)
	if !pair.desired {
		return nil
	}
	id := c.id
	id.owner = c.ownerFor(driverCtx, pair.object)
	err = c.write(writeCtx, pair, plan(pair, id, reported))
	c.change(func(s *state) { s.recordClass(key, class) }) // Even a write that has failed may have taken effect.

	// Warn only if the API server has answered. During an outage, the event would arrive too late.
	if response, isAnswered := errors.AsType[*apierrors.StatusError](err); isAnswered {
		c.warnIfLasting(key, class, "write", response)
	}
	return err
}

// write creates or updates the object that plan has returned, which is nil if nothing has changed.
func (c *Controller) write(ctx context.Context, pair view, object *storagev1.CSIStorageCapacity) error {
	logger := klog.FromContext(ctx)
	if object == nil {
		return nil
	}

	if pair.object == nil {
		created, err := c.client.Create(ctx, object, metav1.CreateOptions{})
		if err != nil {
			return fmt.Errorf("create the capacity object of class %q in segment %q: %w",
				pair.key.Class, pair.key.Segment, err)
		}
		c.change(func(s *state) { s.observeWrite(created, time.Now()) })
		logger.V(2).Info("Created capacity object", "CSIStorageCapacity", klog.KObj(created), "capacity", created.Capacity)
		return nil
	}

	if owner := metav1.GetControllerOfNoCopy(object); !owned(pair.object, owner) && len(pair.object.OwnerReferences) > 0 {
		c.logOtherOwner.Do(func() {
			logger.Info("Replacing the controlling owner of the capacity objects",
				"CSIStorageCapacity", klog.KObj(object), "owner", owner.Kind+"/"+owner.Name)
		})
	}
	updated, err := c.client.Update(ctx, object, metav1.UpdateOptions{})
	if err != nil {
		if apierrors.IsNotFound(err) {
			c.change(func(s *state) { s.forget(object.UID) })
		}
		return fmt.Errorf("update capacity object %q: %w", object.Name, err)
	}
	c.change(func(s *state) { s.observeWrite(updated, time.Now()) })
	logger.V(2).Info("Updated capacity object", "CSIStorageCapacity", klog.KObj(updated), "capacity", updated.Capacity)
	return nil
}

// delete deletes an object and removes it from the state.
func (c *Controller) delete(ctx context.Context, object *storagev1.CSIStorageCapacity) error {
	if err := deleteObject(ctx, c.client, object); err != nil {
		return err
	}
	c.change(func(s *state) { s.forget(object.UID) })
	return nil
}

// deleteObject deletes an object, but not a later one of the same name. It returns nil if it is gone.
func deleteObject(
	ctx context.Context, client storageclient.CSIStorageCapacityInterface, object *storagev1.CSIStorageCapacity,
) error {
	err := client.Delete(ctx, object.Name, *metav1.NewPreconditionDeleteOptions(string(object.UID)))
	// The API server answers Conflict if the object of that name has another UID.
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("delete capacity object %q: %w", object.Name, err)
	}
	klog.FromContext(ctx).V(2).Info("Deleted capacity object", "CSIStorageCapacity", klog.KObj(object),
		"StorageClass", klog.KRef("", object.StorageClassName), "managedBy", object.Labels[wellknown.LabelManagedBy])
	return nil
}
