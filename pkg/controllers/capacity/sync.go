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

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// writeGrace is how long a write may continue after a stop: enough for a request that was sent, not for one that waits
// for the rate limiter.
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
			klog.FromContext(ctx).Error(err, "Failed to update the storage capacity; retrying")
		}
		return loop.Requeue()
	}
	c.loop.Forget(key)
	c.change(func(s *state) { s.end(key, begun) })
	next, _ := c.begin(key, time.Now())
	return next
}

// begin reports whether the object for the key's StorageClass and segment must be refreshed now. If not, next tells
// the queue when to bring the key back: after the rest of its wait, or never if there is nothing to publish or delete.
func (c *Controller) begin(key Key, now time.Time) (next loop.Result, due bool) {
	var wait time.Duration
	var needed bool
	c.change(func(s *state) { wait, needed = s.begin(key, now) })
	if !needed {
		return loop.Done(), false
	}
	return loop.RequeueAfter(wait), wait == 0
}

// sync deletes the surplus objects of a pair, and updates the one that stays. asking is for calls to the driver,
// writing for requests to the API server.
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

// publish reads the capacity of a pair from the driver and writes it to the API server, unless asking has ended by
// then.
func (c *Controller) publish(asking, writing context.Context, key Key) error {
	class := c.cfg.Classes.Class(key.Class)
	if class == nil || !eligible(class, c.id.driver, c.cfg.ForImmediateBinding) {
		return nil // classChanged follows
	}
	// Unlike CreateVolume, this call includes the reserved parameters, because some drivers use them to find their Secret.
	answer, err := c.cfg.Driver.GetCapacity(asking, &csi.GetCapacityRequest{
		Parameters: class.Parameters, AccessibleTopology: key.Segment.CSI(),
	})
	var a amount
	if isRefusal(err) {
		c.warn(class, "GetCapacity", err)
	} else if err == nil {
		a, err = amountOf(answer)
	}
	if asking.Err() != nil { // A call that a shutdown has canceled says nothing about the class.
		return context.Cause(asking)
	}
	if err != nil {
		return errors.Join(c.callFailed(asking, key, class, err), c.deleteIfOfEarlierClass(writing, key, class))
	}

	// The pair may have changed during the call.
	v := c.view(key)
	if !v.desired {
		return nil
	}
	id := c.id
	id.owner = c.ownerFor(asking, v.object)
	err = c.write(writing, v, plan(v, id, a))
	c.change(func(s *state) { s.recordClass(key, class) }) // Even a write that has failed may have taken effect.
	// Without a response from the API server, the Warning would arrive only after the outage.
	if response, isAnswered := errors.AsType[*apierrors.StatusError](err); isAnswered {
		c.warnIfLasting(key, class, "write", response)
	}
	return err
}

// write creates or updates the object of a pair, as plan returned it.
func (c *Controller) write(ctx context.Context, v view, object *storagev1.CSIStorageCapacity) error {
	logger := klog.FromContext(ctx)
	if object == nil {
		return nil
	}
	if v.object == nil {
		created, err := c.client.Create(ctx, object, metav1.CreateOptions{})
		if err != nil {
			return fmt.Errorf("create the capacity object of class %q in segment %q: %w", v.key.Class, v.key.Segment, err)
		}
		c.change(func(s *state) { s.observeWrite(created, time.Now()) })
		logger.V(2).Info("Created capacity object", "CSIStorageCapacity", klog.KObj(created), "capacity", created.Capacity)
		return nil
	}
	if owner := metav1.GetControllerOfNoCopy(object); !owned(v.object, owner) && len(v.object.OwnerReferences) > 0 {
		c.otherOwner.Do(func() {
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

// deleteObject deletes an object, but not one that was created later with the same name. It returns nil if the object
// is gone.
func deleteObject(
	ctx context.Context, client storageclient.CSIStorageCapacityInterface, object *storagev1.CSIStorageCapacity,
) error {
	err := client.Delete(ctx, object.Name, *metav1.NewPreconditionDeleteOptions(string(object.UID)))
	// The API server answers Conflict if the object of that name has another UID.
	if err != nil && !apierrors.IsNotFound(err) && !apierrors.IsConflict(err) {
		return fmt.Errorf("delete capacity object %q: %w", object.Name, err)
	}
	klog.FromContext(ctx).V(2).Info("Deleted capacity object", "CSIStorageCapacity", klog.KObj(object),
		"StorageClass", klog.KRef("", object.StorageClassName), "managedBy", object.Labels[wellknown.LabelManagedBy])
	return nil
}
