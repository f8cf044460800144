package cluster

import (
	"context"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
)

// limitTo makes the caches of PVs and PVCs store only what one node needs. With --node-deployment,
// each node runs a sidecar, whose memory should not grow with the volumes of the other nodes.
// scope is nil if the sidecar serves all nodes.
func (i *Informers) limitTo(scope *nodecache.Scope, trim *trimmer) error {
	if scope == nil {
		return nil
	}
	scope.Attach(nodecache.Caches{
		Class:          i.Class,
		Claim:          i.Claim,
		PV:             i.PV,
		PVsNaming:      i.pvsWithClaimName,
		ClaimsBySource: i.ClaimsBySource,
		IsOwn:          trim.isOwnPV,
	})
	i.pvs.filterBy(&corev1.PersistentVolume{}, func(obj runtime.Object) bool {
		return scope.NeedsPV(as[*corev1.PersistentVolume](obj))
	})
	i.claims.filterBy(&corev1.PersistentVolumeClaim{}, func(obj runtime.Object) bool {
		return scope.NeedsClaim(as[*corev1.PersistentVolumeClaim](obj))
	})
	if scope.PVSelector() == "" {
		return nil
	}
	return i.selectPVs(scope)
}

// awaitClassesIfNeeded blocks until the StorageClasses have synced or ctx ends, but only if c is the
// filtered cache of PVs. The filter keeps a PV whose class is missing, so without the classes, the
// cache would keep the PVs of all nodes.
func (i *Informers) awaitClassesIfNeeded(ctx context.Context, c *Cache) {
	if c != i.pvs || c.filter == nil {
		return
	}
	select {
	case <-i.classes.HasSyncedChecker().Done():
	case <-ctx.Done():
	}
}
