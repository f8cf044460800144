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

// Claim returns a claim, nil if the cache does not have it. Claims that are bound or belong to another driver have only
// name, UID, provisioner and class annotations, finalizers of this program, size, mode, sources, volume name and phase.
func (i *Informers) Claim(namespace, name string) *corev1.PersistentVolumeClaim {
	return asClaim(get(i.claims, namespace+"/"+name))
}

// ClaimByUID returns the claim with this UID, nil if there is none. It finds claims of other drivers only if they are being
// deleted, have a source or a finalizer of this program, or wait for a volume that they name.
func (i *Informers) ClaimByUID(uid types.UID) *corev1.PersistentVolumeClaim {
	return cmp.Or(find(i.claims, claimsByUID, string(uid), asClaim)...)
}

// ClaimsBySource returns the claims of all namespaces and drivers whose effective source has this key (source.Key),
// sorted by namespace and name.
func (i *Informers) ClaimsBySource(key string) []*corev1.PersistentVolumeClaim {
	return i.indexedClaims(claimsBySource, key)
}

// ClaimsAskingFor is ClaimsBySource for the claims that name the PersistentVolume in volumeName, and are not bound.
func (i *Informers) ClaimsAskingFor(pvName string) []*corev1.PersistentVolumeClaim {
	return i.indexedClaims(claimsByAskedVolume, pvName)
}

func (i *Informers) indexedClaims(x index, value string) []*corev1.PersistentVolumeClaim {
	claims := find(i.claims, x, value, asClaim)
	slices.SortFunc(claims, func(a, b *corev1.PersistentVolumeClaim) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	return claims
}

// UnboundClaims returns the claims of this driver without a volume, the oldest first. It iterates over all claims.
func (i *Informers) UnboundClaims() []*corev1.PersistentVolumeClaim {
	var claims []*corev1.PersistentVolumeClaim
	for _, obj := range i.claims.GetIndexer().List() {
		// Claims that are bound or belong to another driver are stored as shortClaim.
		if claim, ok := obj.(*corev1.PersistentVolumeClaim); ok && claim.Spec.VolumeName == "" {
			claims = append(claims, claim)
		}
	}
	slices.SortFunc(claims, func(a, b *corev1.PersistentVolumeClaim) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
	})
	return claims
}

// PV returns a PersistentVolume, nil if the cache does not have it. One of this driver has only the fields that its deletion
// needs, one of another driver only name, UID, phase, driver and claimRef. A hand-written one with an nfs
// source also has its server, path and reclaim policy.
func (i *Informers) PV(name string) *corev1.PersistentVolume { return asPV(get(i.pvs, name)) }

// PVsByHandle returns the PersistentVolumes with this volume handle (InformersConfig.Handle), sorted by name, with the
// fields that PV returns.
func (i *Informers) PVsByHandle(handle string) []*corev1.PersistentVolume {
	return sortedByName(find(i.pvs, i.pvsByHandle, handle, asPV))
}

func sortedByName(pvs []*corev1.PersistentVolume) []*corev1.PersistentVolume {
	slices.SortFunc(pvs, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	return pvs
}

// PVsByPath is PVsByHandle for the PersistentVolumes whose directory has this path, on any host. They are in no order:
// all volumes of a class may have one directory. They include hand-written ones with an nfs source.
func (i *Informers) PVsByPath(path string) []*corev1.PersistentVolume {
	return find(i.pvs, pvsByPath, path, asPV)
}

// ReleasedPVsByPath is PVsByPath for the PersistentVolumes that ask for the deletion of their volume.
func (i *Informers) ReleasedPVsByPath(path string) []*corev1.PersistentVolume {
	return find(i.pvs, releasedPVsByPath, path, asPV)
}

// FindPVs returns the PersistentVolumes of this driver that match, in no order. It iterates over all PersistentVolumes.
func (i *Informers) FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume {
	var pvs []*corev1.PersistentVolume
	for _, obj := range i.pvs.GetIndexer().List() {
		if pv := asOwnPV(obj); pv != nil && match(pv) {
			pvs = append(pvs, pv)
		}
	}
	return pvs
}

// Class returns a StorageClass, nil if the cache does not have it.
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

// AttachmentsOf returns the VolumeAttachments of a PersistentVolume, in no order, with name, UID, attacher, node and volume;
// nil if they are not watched.
func (i *Informers) AttachmentsOf(pvName string) []*storagev1.VolumeAttachment {
	if i.attachments == nil || i.attachments.forbidden() {
		return nil
	}
	return find(i.attachments, attachmentsByVolume, pvName, asAttachment)
}

// Grants returns the ReferenceGrants of a namespace, in no order, and an error if they are not watched or not in sync.
func (i *Informers) Grants(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error) {
	switch {
	case i.grants == nil:
		return nil, fmt.Errorf("ReferenceGrants of namespace %q are not watched: the feature gate CrossNamespaceVolumeDataSource is off", namespace)
	case !i.grants.HasSynced():
		err := i.grants.LastError()
		if err == nil {
			return nil, fmt.Errorf("ReferenceGrants of namespace %q have not been read yet", namespace)
		}
		return nil, fmt.Errorf("ReferenceGrants of namespace %q cannot be read: %w", namespace, err)
	}
	return find(i.grants, grantsByNamespace, namespace, as[*gatewayv1beta1.ReferenceGrant]), nil
}

func get(c *Cache, key string) any {
	obj, _, _ := c.GetIndexer().GetByKey(key) // the store of an informer never returns an error
	return obj
}

// Handler handles additions (old is nil), deletions (new is nil), and updates and resyncs (neither is nil). It must not
// block; objects are read-only. Calls of one handler do not overlap.
type Handler[T any] func(old, new T) //nolint:predeclared // as in client-go

// OnClaim registers a handler for claims. It is not called for the claims of other drivers that ClaimByUID does not
// find, unless an update changes that. synced reports whether the handler has
// been called for the initial list.
func (i *Informers) OnClaim(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	return register(i.claims, asClaim, irrelevant, handler)
}

// OnClaimChange is OnClaim without the calls for the claims that exist already, which take long in a large cluster.
func (i *Informers) OnClaimChange(handler Handler[*corev1.PersistentVolumeClaim]) (synced func() bool, err error) {
	return addHandler(i.claims, withoutInitialList{handlerFuncs(asClaim, irrelevant, handler)})
}

// OnPV is OnClaim for PersistentVolumes. The handler is not called for those of other drivers, unless an update changes that.
func (i *Informers) OnPV(handler Handler[*corev1.PersistentVolume]) (synced func() bool, err error) {
	return register(i.pvs, asPV, isForeignPV, handler)
}

// OnClass is OnClaim for StorageClasses.
func (i *Informers) OnClass(handler Handler[*storagev1.StorageClass]) (synced func() bool, err error) {
	return register(i.classes, as[*storagev1.StorageClass], nil, handler)
}

// OnAttachment is OnClaim for VolumeAttachments. If they are not watched, the handler is never called.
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
func register[T comparable](c *Cache, convert func(any) T, ignore func(any) bool, handler Handler[T]) (func() bool, error) {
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

// handlerFuncs calls handler, but not for objects that ignore matches before and after a change; nil matches none.
// The zero value of T means no object; convert must not return it for an object of the cache.
func handlerFuncs[T comparable](convert func(any) T, ignore func(any) bool, handler Handler[T]) cache.ResourceEventHandlerFuncs {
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
			case ignore(before) && ignore(after):
			case before == after: // Handlers recognize a resync by getting the same pointer twice.
				unchanged := convert(after)
				handler(unchanged, unchanged)
			default:
				handler(convert(before), convert(after))
			}
		},
		DeleteFunc: func(obj any) {
			// The watch missed the deletion.
			if unknown, ok := obj.(cache.DeletedFinalStateUnknown); ok {
				obj = unknown.Obj
			}
			if deleted := convert(obj); !ignore(obj) && deleted != none {
				handler(deleted, none)
			}
		},
	}
}
