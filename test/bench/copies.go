package main

import (
	"context"
	"errors"
	"path"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// storedKind is a kind of object, with the prefix of its keys in etcd.
type storedKind struct{ apiVersion, kind, prefix string }

var (
	claimKind      = storedKind{"v1", wellknown.KindClaim, "persistentvolumeclaims"}
	pvKind         = storedKind{"v1", "PersistentVolume", "persistentvolumes"}
	nodeKind       = storedKind{"v1", "Node", "minions"}
	csiNodeKind    = storedKind{"storage.k8s.io/v1", "CSINode", "csinodes"}
	attachmentKind = storedKind{"storage.k8s.io/v1", "VolumeAttachment", "volumeattachments"}
	snapshotKind   = storedKind{wellknown.GroupSnapshot + "/v1", wellknown.KindSnapshot, wellknown.GroupSnapshot + "/volumesnapshots"}
)

type object interface {
	metav1.Object
	runtime.Object
}

// copyAs turns a copy of an existing object into a new object with that name.
func (k storedKind) copyAs(o object, name string) cluster.Stored {
	o.GetObjectKind().SetGroupVersionKind(schema.FromAPIVersionAndKind(k.apiVersion, k.kind))
	o.SetName(name)
	o.SetUID(uuid.NewUUID())
	o.SetResourceVersion("")
	return cluster.Stored{Key: path.Join(k.prefix, o.GetNamespace(), name), Object: o}
}

// storeCopies writes the objects with the numbers from first up to end into etcd, and waits until
// the watch cache of the API server has them.
func (w *world) storeCopies(ctx context.Context, first, end int, objectsOf func(i int) []cluster.Stored) error {
	const chunk = 1000 // The API server lists again if it falls too far behind.
	for ; first < end; first += chunk {
		var copies, last []cluster.Stored
		for i := first; i < min(first+chunk, end); i++ {
			last = objectsOf(i)
			copies = append(copies, last...)
		}
		if err := w.cluster.Store(ctx, copies); err != nil {
			return err
		}
		if err := parallel(len(last), func(i int) error { return w.awaitCached(ctx, last[i].Object) }); err != nil {
			return err
		}
	}
	return nil
}

func (w *world) awaitCached(ctx context.Context, stored runtime.Object) error {
	client, clientErr := metadata.NewForConfig(w.cluster.Config())
	name, nameErr := cache.ObjectToName(stored)
	if err := errors.Join(clientErr, nameErr); err != nil {
		return err
	}
	resource, _ := meta.UnsafeGuessKindToResource(stored.GetObjectKind().GroupVersionKind())
	return poll(ctx, func(ctx context.Context) (bool, error) {
		_, err := client.Resource(resource).Namespace(name.Namespace).Get(ctx, name.Name, metav1.GetOptions{ResourceVersion: "0"})
		return exists(err)
	})
}
