package capacity

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// Run publishes until stop ends and returns soon after: calls to the driver are cancelled, and writes after writeGrace. Nothing
// is written or deleted before the caches of segments, classes and objects have synced. The objects stay when it returns. It must
// be called once.
func (c *Controller) Run(stop, work context.Context) error {
	classesSynced, err := c.cfg.Classes.OnClass(c.classChanged)
	if err != nil {
		return fmt.Errorf("watch storage classes: %w", err)
	}
	c.cfg.Segments.AddHandler(func(added, removed []topology.Segment) {
		c.change(func(s *state) { s.changeSegments(added, removed) })
	})
	if !cache.WaitForCacheSync(stop.Done(), c.cfg.Segments.HasSynced, classesSynced) {
		return nil
	}
	// This comes last: with incomplete segments or classes an object would look obsolete.
	watching, err := c.cfg.Objects.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    c.objectChanged,
		UpdateFunc: c.objectUpdated,
		DeleteFunc: c.objectDeleted,
	})
	if err != nil {
		return fmt.Errorf("watch capacity objects: %w", err)
	}
	if !cache.WaitForCacheSync(stop.Done(), watching.HasSynced) {
		return nil
	}
	var found counts
	c.change(func(s *state) { found = s.counts })
	klog.FromContext(stop).Info("Publishing storage capacity", "driver", c.id.driver, "namespace", c.id.namespace,
		"desired", found.goal, "present", found.current, "obsolete", found.obsolete)
	c.loop.Run(stop, work, c.process)
	return nil
}

// classChanged handles a class that was created (was is nil), updated, or deleted (class is nil).
func (c *Controller) classChanged(was, class *storagev1.StorageClass) {
	switch {
	case class == nil:
		c.change(func(s *state) { s.removeClass(was.Name) })
	case was != nil && was.ResourceVersion == class.ResourceVersion:
		// A resync changes nothing.
	case !eligible(class, c.id.driver, c.cfg.ForImmediateBinding):
		c.change(func(s *state) { s.removeClass(class.Name) })
	default:
		var terms []corev1.TopologySelectorTerm
		if c.cfg.RespectAllowedTopologies {
			terms = class.AllowedTopologies
		}
		c.change(func(s *state) { s.setClass(class.Name, terms) })
	}
}

func (c *Controller) objectChanged(obj any) {
	if object, ok := obj.(*storagev1.CSIStorageCapacity); ok {
		c.change(func(s *state) { s.observe(object, time.Time{}) })
	}
}

func (c *Controller) objectUpdated(old, obj any) {
	before, hadBefore := old.(*storagev1.CSIStorageCapacity)
	if object, ok := obj.(*storagev1.CSIStorageCapacity); ok && hadBefore {
		c.change(func(s *state) { s.observeUpdate(before, object) })
	}
}

// objectDeleted handles an object that was deleted or has lost a label that the watch selects by.
func (c *Controller) objectDeleted(obj any) {
	if unknown, ok := obj.(cache.DeletedFinalStateUnknown); ok {
		obj = unknown.Obj
	}
	if object, ok := obj.(*storagev1.CSIStorageCapacity); ok {
		c.change(func(s *state) { s.forget(object.UID) })
	}
}
