package sweep

import (
	"fmt"
	"maps"
	"slices"
	"strconv"

	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	clienttesting "k8s.io/client-go/testing"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

type (
	pv       = corev1.PersistentVolume
	pvc      = corev1.PersistentVolumeClaim
	capacity = storagev1.CSIStorageCapacity
)

// kind is the name of the resource whose objects have the type T.
type kind[T fakeapi.Object] string

const (
	pvs         kind[*pv]                           = "persistentvolumes"
	pvcs        kind[*pvc]                          = "persistentvolumeclaims"
	pods        kind[*corev1.Pod]                   = "pods"
	events      kind[*corev1.Event]                 = "events"
	leases      kind[*coordinationv1.Lease]         = "leases"
	classes     kind[*storagev1.StorageClass]       = "storageclasses"
	attachments kind[*storagev1.VolumeAttachment]   = "volumeattachments"
	capacities  kind[*capacity]                     = "csistoragecapacities"
	nodes       kind[*corev1.Node]                  = "nodes"
	csiNodes    kind[*storagev1.CSINode]            = "csinodes"
	snapshots   kind[*snapv1.VolumeSnapshot]        = "volumesnapshots"
	contents    kind[*snapv1.VolumeSnapshotContent] = "volumesnapshotcontents"
)

// all returns the stored objects themselves. Use edit to change one.
func (k kind[T]) all(w *world) (objects []T) {
	for _, object := range w.api.Objects(string(k)) {
		objects = append(objects, object.(T))
	}
	return objects
}

// find returns the first object that matches, or nil.
func (k kind[T]) find(w *world, matches func(T) bool) (none T) {
	for _, object := range w.api.Objects(string(k)) {
		if matches(object.(T)) {
			return object.(T)
		}
	}
	return none
}

func (k kind[T]) get(w *world, name string) T {
	return k.find(w, func(object T) bool { return object.GetName() == name })
}

// edit changes an object if it exists, and reports whether that made a difference.
func (k kind[T]) edit(w *world, name string, change func(T)) bool {
	for _, object := range k.all(w) {
		if object.GetName() == name {
			edited := fakeapi.Clone(object).(T)
			change(edited)
			return w.write(clienttesting.NewUpdateAction(fakeapi.ResourceOf(object), object.GetNamespace(), edited))
		}
	}
	return false
}

// remove deletes an object if it exists, subject to its finalizers.
func (k kind[T]) remove(w *world, name string) bool {
	for _, object := range k.all(w) {
		if object.GetName() == name {
			return w.write(clienttesting.NewDeleteAction(fakeapi.ResourceOf(object), object.GetNamespace(), name))
		}
	}
	return false
}

func (k kind[T]) removeAll(w *world) (removed bool) {
	for _, object := range k.all(w) {
		removed = k.remove(w, object.GetName()) || removed
	}
	return removed
}

func (w *world) create(object fakeapi.Object) bool {
	return w.write(clienttesting.NewCreateAction(fakeapi.ResourceOf(object), object.GetNamespace(), object))
}

// write reports whether the request has changed anything. In a disturbed story, many don't apply.
func (w *world) write(request clienttesting.Action) bool {
	before := w.api.Version()
	_, _, err := w.api.React(request)
	return err == nil && w.api.Version() > before
}

func versionOf(object fakeapi.Object) int {
	version, _ := strconv.Atoi(object.GetResourceVersion())
	return version
}

// describe returns what a trace says about an object.
func describe(object fakeapi.Object) string {
	common := fmt.Sprintf("%s terminating=%t %v", object.GetName(), object.GetDeletionTimestamp() != nil, object.GetFinalizers())
	switch o := object.(type) {
	case *pv:
		ref := ptr.Deref(o.Spec.ClaimRef, corev1.ObjectReference{})
		return fmt.Sprintf("PV %s %s %s claim=%s/%s shield=%t proof=%t",
			common, o.Status.Phase, o.Spec.PersistentVolumeReclaimPolicy, ref.Name, ref.UID, hasShield(o), hasProof(o))
	case *pvc:
		return fmt.Sprintf("PVC %s %s volume=%s", common, o.Status.Phase, o.Spec.VolumeName)
	case *snapv1.VolumeSnapshot:
		return "snapshot " + common
	case *capacity:
		return fmt.Sprintf("capacity %s %v %s owner=%s", common, pairOf(o), o.Capacity, ownerOf(o))
	case *corev1.Event:
		return fmt.Sprintf("event %s %s on %s: %s", o.Type, o.Reason, o.InvolvedObject.Name, o.Message)
	}
	return fmt.Sprintf("%T %s %v", object, object.GetName(), slices.Sorted(maps.Keys(object.GetAnnotations())))
}
