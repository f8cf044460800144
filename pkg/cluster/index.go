package cluster

import (
	"strconv"

	"github.com/cespare/xxhash/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/cache"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/deletions"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// index finds the objects of a cache by a value, such as their UID.
//
// client-go spends about 300 bytes on a map for each key of an index, and most values belong to a
// single object. To save that memory, the key is only the hash bucket of the value, and find picks
// the matching objects out of the bucket.
type index struct {
	name string
	// valueOf returns the value of a stored object, or "" to leave the object out. Most objects are
	// stored in a compact form, such as shortClaim or boundPV. Each lookup calls valueOf for a whole
	// bucket, so valueOf should read a compact form without converting it to the API type.
	valueOf func(obj any) string
}

// indexBuckets puts about a dozen objects into each bucket in a cluster with 50,000 volumes.
const indexBuckets = 4096

func bucketOf(value string) string {
	return strconv.FormatUint(xxhash.Sum64String(value)%indexBuckets, 16)
}

// indexers returns the indexes in the form that client-go takes.
func indexers(indexes ...index) cache.Indexers {
	all := cache.Indexers{}
	for _, idx := range indexes {
		all[idx.name] = func(obj any) ([]string, error) {
			if value := idx.valueOf(obj); value != "" {
				return []string{bucketOf(value)}, nil
			}
			return nil, nil
		}
	}
	return all
}

// find returns the objects of c that have the value, converted and in no order.
func (c *Cache) find[T any](idx index, value string, convert func(any) T) []T {
	bucket, err := c.GetIndexer().ByIndex(idx.name, bucketOf(value))
	if err != nil {
		panic(err) // The cache was created without this index.
	}
	var found []T
	for _, obj := range bucket {
		if idx.valueOf(obj) == value {
			found = append(found, convert(obj))
		}
	}
	return found
}

// claimsByUID leaves out the claims of other drivers that no controller needs.
var claimsByUID = index{"uid", func(obj any) string {
	if isIrrelevantClaim(obj) {
		return ""
	}
	return string(identity(obj))
}}

// claimsBySource indexes claims by the snapshot or PVC that is their data source.
var claimsBySource = index{"source", func(obj any) string {
	if short, ok := obj.(*shortClaim); ok {
		return short.sourceKey()
	}
	return source.Key(asClaim(obj))
}}

var waitingClaimsBySource = index{"waitingSource", func(obj any) string {
	if isBound(obj) {
		return ""
	}
	return claimsBySource.valueOf(obj)
}}

// claimsByVolumeName indexes the claims that aren't Bound yet by their spec.volumeName.
var claimsByVolumeName = index{"volume", requestedVolume}

// pvsByHandle returns the index for InformersConfig.Handle.
func pvsByHandle(handleOf func(*corev1.PersistentVolume) string) index {
	return pvIndex("handle", handleOf, (*boundPV).handle)
}

// pvsByPath indexes volumes by the path of their directory on a file server, which several volumes
// may share. The volumes of most drivers have none, and are left out.
var pvsByPath = index{"path", func(obj any) string {
	switch pv := obj.(type) {
	case *corev1.PersistentVolume:
		return directory.OfPV(pv).Path
	case *boundPV:
		return pv.path()
	case *staticNFSPV:
		return pv.path()
	}
	return ""
}}

// releasedPVsByPath is like pvsByPath, but has only the volumes whose deletion may have begun. A boundPV
// is simply in use, so it is always left out.
var releasedPVsByPath = pvIndex("releasedPath",
	func(pv *corev1.PersistentVolume) string {
		if !deletions.MayHaveBegun(pv) {
			return ""
		}
		return directory.OfPV(pv).Path
	},
	func(*boundPV) string { return "" })

var pvsByClaimName = pvIndex("claimName",
	func(pv *corev1.PersistentVolume) string {
		if pv.Spec.ClaimRef == nil {
			return ""
		}
		return pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name
	},
	func(b *boundPV) string { return b.claimNamespace() + "/" + b.claimName() })

// pvIndex returns an index of this driver's PersistentVolumes, which are stored either whole or as a
// boundPV. It takes a function for each form, so that neither can be overlooked.
func pvIndex(name string, ofWhole func(*corev1.PersistentVolume) string, ofBound func(*boundPV) string) index {
	return index{name, func(obj any) string {
		switch pv := obj.(type) {
		case *corev1.PersistentVolume:
			return ofWhole(pv)
		case *boundPV:
			return ofBound(pv)
		}
		return ""
	}}
}

var attachmentsByVolume = index{"volume", func(obj any) string {
	if attachment, ok := obj.(*shortAttachment); ok {
		return attachment.pvName()
	}
	return ""
}}

var grantsByNamespace = index{"namespace", func(obj any) string {
	return as[*gatewayv1beta1.ReferenceGrant](obj).Namespace
}}
