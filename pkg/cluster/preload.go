package cluster

import (
	"context"
	"iter"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"
)

// Preload gives the cache of that kind copies of the objects, in place of a list and a watch of its
// own. The cache then never changes, so this is only for a command that has just listed the objects
// and doesn't act on them. Call it before Run, with InformersConfig.NoStreamingLists.
func (i *Informers) Preload[T runtime.Object](objects iter.Seq[T]) error {
	var c *Cache
	switch any(*new(T)).(type) {
	case *corev1.PersistentVolumeClaim:
		c = i.claims
	case *corev1.PersistentVolume:
		c = i.pvs
	case *storagev1.StorageClass:
		c = i.classes
	case *storagev1.VolumeAttachment:
		c = i.attachments
	}
	if c == nil { // The driver doesn't need this kind.
		return nil
	}

	list := &internalversion.List{}
	for object := range objects {
		// Trimming changes its argument.
		if err := c.addTrimmed(list, object.DeepCopyObject()); err != nil {
			return err
		}
	}
	c.readyList = list
	c.justListed.Store(true)
	c.watch = func(context.Context, metav1.ListOptions) (watch.Interface, error) { return watch.NewFake(), nil }
	return nil
}
