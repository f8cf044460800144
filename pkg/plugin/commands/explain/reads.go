package explain

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/caches"
)

// This file saves round trips: it sends independent reads together, and hands each list to all who
// need it. That takes memory, so in the sidecar's container, where memory is short and the API server
// is near, the caches read their own lists.
//
// A PVC is always read before the PVs. Otherwise, one that was bound in between would seem to have
// lost its PV.

// namedClaim is the result of reading the one PVC that the command explains.
type namedClaim struct {
	key types.NamespacedName
	// claim is nil if the PVC doesn't exist, or if err is set.
	claim *corev1.PersistentVolumeClaim
	err   error
	// events lists the events of an existing PVC when it is first called.
	events func() ([]*corev1.Event, error)
}

// readNamedClaim sets inv.named.
func (inv *invocation) readNamedClaim(ctx context.Context) {
	named := &namedClaim{key: types.NamespacedName{Namespace: inv.namespace, Name: inv.claimName}}
	if listed := inv.related.AllClaims; listed != nil {
		named.claim = listed[named.key]
	} else {
		named.claim, named.err = inv.uncachedExplainer().findClaim(ctx, named.key)
	}
	named.events = sync.OnceValues(func() ([]*corev1.Event, error) {
		return readEvents(ctx, inv.api.Core, inv.namespace, named.claim.UID)
	})
	inv.named = named
}

// sharedLists are what the caches of all drivers get, apart from inv.storage and the PVCs.
type sharedLists struct {
	// err is why the PVCs, PVs or StorageClasses could not be listed. The other lists are optional.
	err            error
	attachments    map[string][]*storagev1.VolumeAttachment
	attachmentsErr error
	csiNodes       map[string]*storagev1.CSINode
	csiNodesErr    error
}

// listCluster fills inv.shared, inv.storage and inv.related.AllClaims once. In the sidecar's
// container, it does nothing.
func (inv *invocation) listCluster(ctx context.Context) error {
	if inv.BesideSidecar {
		return nil
	}
	if inv.shared != nil {
		return inv.shared.err
	}
	shared := &sharedLists{err: inv.storage.err}
	inv.shared = shared
	if shared.err != nil {
		return shared.err
	}

	var claimsErr, storageErr error
	listClaims := sync.OnceFunc(func() { inv.related.AllClaims, claimsErr = inv.listAllClaims(ctx) })
	if inv.named == nil { // The PVCs to explain will come from the list.
		locate.Together(listClaims, start(inv.classes))
	}
	inv.related.ReadAhead(
		listClaims,
		func() { storageErr = inv.listStorage(ctx) },
		func() { shared.attachments, shared.attachmentsErr = inv.related.Attachments() },
		func() { shared.csiNodes, shared.csiNodesErr = inv.related.CSINodes() },
	)
	shared.err = cmp.Or(storageErr, claimsErr)
	return shared.err
}

// listClusterAndStorage is like listCluster, but fills inv.storage in the sidecar's container too.
func (inv *invocation) listClusterAndStorage(ctx context.Context) error {
	if err := inv.listCluster(ctx); err != nil {
		return err
	}
	return inv.listStorage(ctx)
}

// listAllClaims returns the PVCs of all namespaces, or nil with an error.
func (inv *invocation) listAllClaims(ctx context.Context) (waits.Claims, error) {
	claims := waits.Claims{}
	add := func(claim *corev1.PersistentVolumeClaim) { claims[waits.KeyOf(claim)] = follow.TrimmedClaim(claim) }
	list := inv.api.Caches.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List
	if err := locate.Each(ctx, locate.Query{Resource: "persistentvolumeclaims"}, list, add); err != nil {
		return nil, err
	}
	return claims, nil
}

// hasSharedLists reports whether listCluster has succeeded. The user is then no mere tenant.
func (inv *invocation) hasSharedLists() bool {
	return inv.shared != nil && inv.shared.err == nil
}

// preload hands the shared lists to the caches of a driver. If an optional list has failed, its cache
// tries again, and knows whether the driver can do without it.
func (inv *invocation) preload(sidecarCaches *caches.Caches) error {
	if !inv.hasSharedLists() {
		return nil
	}
	informers, shared := sidecarCaches.Informers, inv.shared
	errs := []error{
		informers.Preload(maps.Values(inv.related.AllClaims)),
		informers.Preload(maps.Values(inv.storage.pvs)),
		informers.Preload(maps.Values(inv.storage.classes)),
	}
	if shared.attachmentsErr == nil {
		attachments := slices.Concat(slices.Collect(maps.Values(shared.attachments))...)
		errs = append(errs, informers.Preload(slices.Values(attachments)))
	}
	readsNodes := sidecarCaches.Topology != nil && sidecarCaches.Reader.Node == ""
	if readsNodes && shared.csiNodesErr == nil {
		errs = append(errs, sidecarCaches.Topology.PreloadCSINodes(maps.Values(shared.csiNodes)))
	}
	return errors.Join(errs...)
}

// readAhead reads together what nearly every explanation of a PVC needs.
func (inv *invocation) readAhead() {
	if !inv.hasSharedLists() {
		return
	}
	related := inv.related
	reads := []func(){start(related.Workloads), start(related.Namespaces)}
	if inv.named != nil && inv.named.claim != nil {
		reads = append(reads, start(inv.named.events))
	}
	// Some troubles involve healthy pods, and a second list would download all pods again.
	related.TroubledPods = related.Pods
	related.ReadAhead(append(reads, start(related.TroubledPods))...)
}

// readAheadForAll is readAhead for all namespaces. It also hands the large lists to the describer of
// deleted PVCs, which would download them again.
func (inv *invocation) readAheadForAll() {
	if !inv.hasSharedLists() {
		return
	}
	var sidecarPods locate.SidecarPods
	inv.related.OnPod = sidecarPods.Add
	inv.readAhead()

	describer := inv.storage.describer
	describer.Claims = inv.related.AllClaims
	if inv.shared.attachmentsErr == nil {
		describer.Attachments = inv.shared.attachments
	}
	if _, err := inv.related.Pods(); err == nil {
		describer.SidecarPods = sidecarPods
	}
}

// start returns a function that makes a lazy list read its objects.
func start[T any](list func() (T, error)) func() {
	return func() { _, _ = list() } // The list keeps its result for the caller that needs it.
}
