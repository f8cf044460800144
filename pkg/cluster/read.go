package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"
)

// Claim returns a PVC from the informer cache, or nil. To save memory, a PVC that is Bound or
// belongs to another driver has only its name, UID, deletion timestamp, provisioner and class
// annotations, this program's finalizers, class, size, volume mode, data sources, volume name and
// phase. Another driver's PVC that isn't Bound also has the few fields that decide whether it gets
// the volume of an earlier PVC with the same name.
func (i *Informers) Claim(namespace, name string) *corev1.PersistentVolumeClaim {
	return asClaim(get(i.claims, namespace+"/"+name))
}

// ClaimByUID returns the claim with this UID, or nil. It finds a claim of another driver only if
// that claim is being deleted, has a data source or a finalizer of this program, or names a volume
// to which it isn't Bound yet.
func (i *Informers) ClaimByUID(uid types.UID) *corev1.PersistentVolumeClaim {
	return cmp.Or(i.claims.find(claimsByUID, string(uid), asClaim)...)
}

// ClaimsBySource returns the claims of all namespaces and drivers whose data source has this key
// (see source.Key), sorted by namespace and name.
func (i *Informers) ClaimsBySource(key string) []*corev1.PersistentVolumeClaim {
	return i.indexedClaims(claimsBySource, key)
}

// ClaimsAskingFor returns the claims that name the PersistentVolume in spec.volumeName but aren't
// Bound, sorted by namespace and name.
func (i *Informers) ClaimsAskingFor(pvName string) []*corev1.PersistentVolumeClaim {
	return i.indexedClaims(claimsByVolumeName, pvName)
}

func (i *Informers) indexedClaims(idx index, value string) []*corev1.PersistentVolumeClaim {
	claims := i.claims.find(idx, value, asClaim)
	slices.SortFunc(claims, func(a, b *corev1.PersistentVolumeClaim) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	return claims
}

// UnboundClaims scans the cache, and returns this driver's claims that have no volume, oldest first.
func (i *Informers) UnboundClaims() []*corev1.PersistentVolumeClaim {
	var claims []*corev1.PersistentVolumeClaim
	for _, obj := range i.claims.GetIndexer().List() {
		// Claims that are bound or belong to another driver are stored as shortClaim.
		if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok && claim.Spec.VolumeName == "" {
			claims = append(claims, claim)
		}
	}
	slices.SortFunc(claims, func(a, b *corev1.PersistentVolumeClaim) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time),
			strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	return claims
}

// PV returns a PersistentVolume, or nil if the cache doesn't have it. A PV of this driver has only
// the fields that its deletion needs. A PV of another driver has only its name, UID, phase, driver
// and claimRef. A hand-written PV with an nfs source also has its server, path and reclaim policy.
func (i *Informers) PV(name string) *corev1.PersistentVolume { return asPV(get(i.pvs, name)) }

// PVsByHandle returns the PersistentVolumes with this volume handle (see InformersConfig.Handle),
// sorted by name. They have the fields that PV returns.
func (i *Informers) PVsByHandle(handle string) []*corev1.PersistentVolume {
	return sortedByName(i.pvs.find(i.pvsByHandle, handle, asPV))
}

func sortedByName(pvs []*corev1.PersistentVolume) []*corev1.PersistentVolume {
	slices.SortFunc(pvs, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	return pvs
}

// PVsByPath returns the PersistentVolumes whose directory has this path on any file server, including
// hand-written NFS ones. They aren't sorted, because all volumes of a class may share a directory.
func (i *Informers) PVsByPath(path string) []*corev1.PersistentVolume {
	return i.pvs.find(pvsByPath, path, asPV)
}

// ReleasedPVsByPath is like PVsByPath, but returns only those whose deletion may have begun.
func (i *Informers) ReleasedPVsByPath(path string) []*corev1.PersistentVolume {
	return i.pvs.find(releasedPVsByPath, path, asPV)
}

// FindPVs scans all PersistentVolumes, and returns those of this driver that match, in no order.
func (i *Informers) FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume {
	var pvs []*corev1.PersistentVolume
	for _, obj := range i.pvs.GetIndexer().List() {
		if pv := asOwnPV(obj); pv != nil && match(pv) {
			pvs = append(pvs, pv)
		}
	}
	return pvs
}

// Class returns a StorageClass, or nil if the cache doesn't have it.
func (i *Informers) Class(name string) *storagev1.StorageClass {
	class, _ := get(i.classes, name).(*storagev1.StorageClass)
	return class
}

// Classes returns all StorageClasses, sorted by name.
func (i *Informers) Classes() []*storagev1.StorageClass {
	objects := i.classes.GetIndexer().List()
	classes := make([]*storagev1.StorageClass, 0, len(objects))
	for _, obj := range objects {
		if class, ok := obj.(*storagev1.StorageClass); ok {
			classes = append(classes, class)
		}
	}
	slices.SortFunc(classes, func(a, b *storagev1.StorageClass) int { return strings.Compare(a.Name, b.Name) })
	return classes
}

// AttachmentsOf returns the VolumeAttachments of a PersistentVolume in no order, or nil if they
// aren't watched. They have only their name, UID, deletion timestamp, attacher, node and volume.
func (i *Informers) AttachmentsOf(pvName string) []*storagev1.VolumeAttachment {
	if i.attachments == nil || i.attachments.isIgnored() {
		return nil
	}
	return i.attachments.find(attachmentsByVolume, pvName, asAttachment)
}

// Grants returns a namespace's ReferenceGrants in no order. It fails unless they are watched and synced.
func (i *Informers) Grants(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error) {
	switch {
	case i.grants == nil:
		return nil, fmt.Errorf("ReferenceGrants of namespace %q are not watched: the feature gate CrossNamespaceVolumeDataSource is off",
			namespace)
	case !i.grants.HasSynced():
		err := i.grants.LastError()
		if err == nil {
			return nil, fmt.Errorf("ReferenceGrants of namespace %q have not been read yet", namespace)
		}
		return nil, fmt.Errorf("ReferenceGrants of namespace %q cannot be read: %w", namespace, err)
	}
	return i.grants.find(grantsByNamespace, namespace, as[*gatewayv1beta1.ReferenceGrant]), nil
}

func get(c *Cache, key string) any {
	obj, _, _ := c.GetIndexer().GetByKey(key) // The store of an informer never returns an error.
	return obj
}

// Handler handles additions (old is nil), deletions (new is nil), and updates and resyncs (neither
// is nil). It must not block or change the objects. Calls of one handler don't overlap.
type Handler[T any] func(old, new T) //nolint:predeclared // The names are client-go's.

// OnClaim registers a handler for claims. The handler isn't called for another driver's claim,
// unless ClaimByUID finds that claim before or after the change. synced reports whether the handler
// has seen the initial list.
func (i *Informers) OnClaim(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	return register(i.claims, asClaim, isIrrelevantClaim, handler)
}

// OnClaimChange is like OnClaim, but skips the initial list, which takes long in a large cluster.
func (i *Informers) OnClaimChange(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	return addHandler(i.claims, withoutInitialList{handlerFuncs(asClaim, isIrrelevantClaim, handler)})
}

// OnPV is like OnClaim for PersistentVolumes. It skips a PV that belongs to another driver both
// before and after the change.
func (i *Informers) OnPV(handler Handler[*corev1.PersistentVolume]) (synced func() bool, err error) {
	return register(i.pvs, asPV, isForeignPV, handler)
}

// OnClass is like OnClaim for StorageClasses.
func (i *Informers) OnClass(handler Handler[*storagev1.StorageClass]) (synced func() bool, err error) {
	return register(i.classes, as[*storagev1.StorageClass], nil, handler)
}

// OnAttachment is like OnClaim for VolumeAttachments. If they aren't watched, handler is never called.
func (i *Informers) OnAttachment(handler Handler[*storagev1.VolumeAttachment]) (synced func() bool, err error) {
	if i.attachments == nil {
		return func() bool { return true }, nil
	}
	return register(i.attachments, asAttachment, nil, handler)
}

func as[T any](obj any) T {
	t, _ := obj.(T)
	return t
}

// register adds handler to c; see handlerFuncs.
func register[T comparable](
	c *Cache, convert func(any) T, ignore func(any) bool, handler Handler[T],
) (func() bool, error) {
	return addHandler(c, handlerFuncs(convert, ignore, handler))
}

func addHandler(c *Cache, handler cache.ResourceEventHandler) (synced func() bool, _ error) {
	registration, err := c.AddEventHandler(handler)
	if err != nil {
		return nil, fmt.Errorf("watch %s: %w", c.name, err)
	}
	return registration.HasSynced, nil
}

// withoutInitialList is a handler that is not told of the objects that exist when it is added.
type withoutInitialList struct{ cache.ResourceEventHandler }

// OnAdd implements cache.ResourceEventHandler.
func (h withoutInitialList) OnAdd(obj any, isInInitialList bool) {
	if !isInInitialList {
		h.ResourceEventHandler.OnAdd(obj, false)
	}
}

// handlerFuncs adapts handler to client-go. ignore may be nil. If it returns true for an object both
// before and after a change, handler isn't called. The zero value of T stands for no object, so
// convert must not return that value for an object of the cache.
func handlerFuncs[T comparable](
	convert func(any) T, ignore func(any) bool, handler Handler[T],
) cache.ResourceEventHandlerFuncs {
	if ignore == nil {
		ignore = func(any) bool { return false }
	}

	var none T
	return cache.ResourceEventHandlerFuncs{
		AddFunc: func(obj any) {
			if !ignore(obj) {
				handler(none, convert(obj))
			}
		},
		UpdateFunc: func(before, after any) {
			switch {
			case ignore(before) && ignore(after): // The handler has no interest in either version.
			case before == after: // Handlers recognize a resync by getting the same pointer twice.
				unchanged := convert(after)
				handler(unchanged, unchanged)
			default:
				handler(convert(before), convert(after))
			}
		},
		DeleteFunc: func(obj any) {
			// If the watch has missed the deletion, client-go wraps the last known state of the object.
			if unknown, ok := obj.(cache.DeletedFinalStateUnknown); ok {
				obj = unknown.Obj
			}
			if deleted := convert(obj); !ignore(obj) && deleted != none {
				handler(deleted, none)
			}
		},
	}
}
