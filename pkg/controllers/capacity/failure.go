package capacity

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
)

const (
	// warnAfter is how long a failure to publish capacity must last before the StorageClass gets a
	// Warning event, if the error is of a kind that is usually temporary.
	warnAfter = 30 * time.Second
	// warnAgainAfter is how often the Warning is renewed while the failures last. It must be renewed,
	// because events expire after an hour.
	warnAgainAfter = 30 * time.Minute
)

// warning is the key by which repeated Warnings are suppressed. It includes the failed step and the
// error code, so that a new cause gets its own event once the earlier cause has been fixed.
type warning struct {
	class types.UID
	step  string
	code  string
}

// warn records a Warning on a class whose capacity can't be published, unless it did so recently. The
// scheduler tells a pod only that no node has enough storage, and the pod's claim gets no event from
// the sidecar until a node is selected.
//
// Only the log names the segment, so that the instances of all nodes share one event.
func (c *Controller) warn(class *storagev1.StorageClass, step string, err error) {
	if c.cfg.Recorder == nil || class == nil {
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	key := warning{
		class: class.UID,
		step:  step,
		code:  cmp.Or(string(apierrors.ReasonForError(err)), outcome.CodeName(err)),
	}
	if _, recent := c.warned.Get(key); recent {
		return
	}

	c.warned.Set(key, struct{}{}, warnAgainAfter)
	c.cfg.Recorder.Eventf(class, corev1.EventTypeWarning, wellknown.EventCapacityUnknown,
		"The capacity of driver %s for this StorageClass is missing or outdated, so pods "+hint.MightNotBeScheduled+"%s: %v",
		c.id.driver, step, err)
}

// warnIfLasting records a failure for the key, and warns if its failures have lasted for warnAfter.
func (c *Controller) warnIfLasting(key Key, class *storagev1.StorageClass, step string, err error) {
	var lasted time.Duration
	c.change(func(s *state) { lasted = s.fail(key, time.Now()) })
	if lasted >= warnAfter {
		c.warn(class, step, err)
	}
}

// awaitObjects waits until the cache has the objects, and returns false if stop ends first. Nothing
// is published until then, so all classes get a Warning if the API server refuses the list.
func (c *Controller) awaitObjects(stop context.Context, hasSynced cache.InformerSynced) bool {
	for {
		waitCtx, cancel := context.WithTimeout(stop, warnAfter)
		isSynced := cache.WaitForCacheSync(waitCtx.Done(), hasSynced)
		cancel()
		if isSynced || stop.Err() != nil {
			return isSynced
		}

		if err := c.cfg.Objects.LastError(); apierr.Refused(err) {
			var classes []string
			c.change(func(s *state) { classes = slices.Sorted(maps.Keys(s.classes)) })
			for _, name := range classes {
				c.warn(c.cfg.Classes.Class(name), "list", err)
			}
		}
	}
}

// reportCallFailure reports a GetCapacity error. It returns nil if a retry can wait for the next poll.
func (c *Controller) reportCallFailure(ctx context.Context, key Key, class *storagev1.StorageClass, err error) error {
	if outcome.Code(err) == codes.Unimplemented {
		c.logUnimplemented.Do(func() {
			klog.FromContext(ctx).Info("The driver does not implement GetCapacity: no capacity is published, existing objects are kept, and the call is retried at each poll",
				"driver", c.id.driver, "pollInterval", c.cfg.PollInterval)
		})
		return nil
	}

	c.warnIfLasting(key, class, "GetCapacity", err)
	return fmt.Errorf("capacity of class %q in segment %q: %w", key.Class, key.Segment, err)
}

// deleteIfOfEarlierClass deletes the object for a class and segment, if the object was published for
// an earlier class of the same name. It is called after any failure of GetCapacity, even one that
// looks like an outage. The new class may name a wrong storage server, and the capacity of the old
// server would then stay published forever.
func (c *Controller) deleteIfOfEarlierClass(ctx context.Context, key Key, class *storagev1.StorageClass) error {
	pair := c.view(key)
	// The UID is empty if another instance has published the object. Its class is then unknown.
	isOfEarlierClass := pair.classUID != "" && pair.classUID != class.UID
	if pair.object != nil && isOfEarlierClass {
		return c.delete(ctx, pair.object)
	}
	return nil
}

// isRefusal reports whether the driver has rejected the call with a final error, as opposed to
// being busy or absent, which is no fault of the class.
func isRefusal(err error) bool { return outcome.OfCreate(err, false) == outcome.Failed }
