package lookup

import (
	"cmp"
	"context"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapshotclient "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	gatewayv1beta1 "sigs.k8s.io/gateway-api/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// Cache has the watched objects. They are read-only. Its methods return nil for an object that does not exist.
// The sidecar of a node also lacks the PVs and PVCs that it doesn't need; see docs/design/node-caches.md.
type Cache interface {
	Claim(namespace, name string) *corev1.PersistentVolumeClaim
	PV(name string) *corev1.PersistentVolume
	Class(name string) *storagev1.StorageClass
	// PVsByHandle returns the PersistentVolumes with the volume handle; see provisioning.HandleOf. The slice belongs to the caller.
	PVsByHandle(handle string) []*corev1.PersistentVolume
	// AttachmentsOf returns the VolumeAttachments of a PersistentVolume, or none if they are not watched.
	AttachmentsOf(pvName string) []*storagev1.VolumeAttachment
	// Grants returns the ReferenceGrants of a namespace, or an error if they could not be read.
	Grants(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error)
	// CaughtUp reports whether the cache has all changes of the resource from before the controllers of this process started.
	CaughtUp(resource cluster.Resource) bool
}

// Topologies computes topology requirements. They are read-only.
type Topologies interface {
	Require(ctx context.Context, in topology.Request) (*csi.TopologyRequirement, error)
}

// Reader reads objects for one driver. Its fields must not change after the first call. It is safe for concurrent use.
type Reader struct {
	Client    kubernetes.Interface
	Snapshots snapshotclient.Interface
	Cache     Cache
	Settings  provisioning.Settings
	// DeletionClient has its own rate limit, for the reads that confirm a deletion. Default: Client.
	DeletionClient kubernetes.Interface
	// BeforeSaveClient has its own rate limit, for ClaimantBeforeSave. Default: DeletionClient.
	BeforeSaveClient kubernetes.Interface
	// Topologies is nil if the driver has no topology.
	Topologies Topologies
	// Translator is nil if the driver replaces no in-tree plugin.
	Translator provisioning.Translator
	// VACEnabled reports whether the feature gate VolumeAttributesClass is enabled; nil means disabled.
	VACEnabled func() bool
	// Node is the node of this process in node deployment, else empty. NodeTopology is its topology; nil if unknown.
	Node         string
	NodeTopology *csi.Topology

	listedPVs         sharedList[*volumeList]
	listedAttachments sharedList[nameIndex] // by the name of the PersistentVolume
	listedNamesakes   sharedList[nameIndex] // by namesakeKey
	currentReads      readLimit
}

// Claim reads a claim from the API server. It returns nil if no claim with this UID exists.
func (r *Reader) Claim(ctx context.Context, namespace, name string, uid types.UID) (*corev1.PersistentVolumeClaim, error) {
	return getClaim(ctx, r.Client, namespace, name, uid)
}

func getClaim(ctx context.Context, client kubernetes.Interface, namespace, name string, uid types.UID) (*corev1.PersistentVolumeClaim, error) {
	live, err := getNamedClaim(ctx, client, namespace, name)
	if live == nil || live.UID != uid {
		return nil, err
	}
	return live, nil
}

// getNamedClaim returns the claim with that name, whatever its UID; nil for none.
func getNamedClaim(ctx context.Context, client kubernetes.Interface, namespace, name string) (*corev1.PersistentVolumeClaim, error) {
	claims := client.CoreV1().PersistentVolumeClaims(namespace)
	live, err := found(claims.Get(ctx, name, metav1.GetOptions{}))
	if apierrors.IsForbidden(err) { // list is granted, or the caches would not work
		var list *corev1.PersistentVolumeClaimList
		if list, err = claims.List(ctx, named(name)); err == nil && len(list.Items) > 0 {
			live = &list.Items[0]
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read PVC %s/%s: %w", namespace, name, err)
	}
	return live, nil
}

// PV reads a PersistentVolume from the API server; nil if it does not exist. Without permission for get it uses list, which the caches need too.
func (r *Reader) PV(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	return getPV(ctx, r.Client, name)
}

func getPV(ctx context.Context, client kubernetes.Interface, name string) (*corev1.PersistentVolume, error) {
	pvs := client.CoreV1().PersistentVolumes()
	live, err := found(pvs.Get(ctx, name, metav1.GetOptions{}))
	if apierrors.IsForbidden(err) {
		var list *corev1.PersistentVolumeList
		list, err = pvs.List(ctx, named(name))
		if err == nil && len(list.Items) > 0 {
			live = &list.Items[0]
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read PersistentVolume %s: %w", name, err)
	}
	return live, nil
}

// earlierNames is implemented by a Cache that finds the PersistentVolumes that Settings.HasEarlierName selects.
type earlierNames interface {
	PVOfClaim(claim types.UID) *corev1.PersistentVolume
}

var _ earlierNames = (*cluster.Informers)(nil)

// ExistingPV returns the cached PersistentVolume with the name of the claim's volume; nil for none. It may be for another claim. If the flags
// for names have changed since a PersistentVolume was saved for the claim, it returns that one.
func (r *Reader) ExistingPV(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	name, err := r.Settings.ClaimVolumeName(claim)
	if err != nil {
		return nil
	}
	return r.orEarlier(r.Cache.PV(name), claim.UID)
}

// orEarlier returns pv, which may be nil, unless only a PersistentVolume with an earlier name is for the claim.
func (r *Reader) orEarlier(pv *corev1.PersistentVolume, claim types.UID) *corev1.PersistentVolume {
	cache, ok := r.Cache.(earlierNames)
	if !ok || pv != nil && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == claim {
		return pv
	}
	return cmp.Or(cache.PVOfClaim(claim), pv)
}

// named returns the options to list the one object with that name.
func named(name string) metav1.ListOptions {
	return metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector(metav1.ObjectNameField, name).String()}
}

// found returns nil without an error for an object that does not exist.
func found[T any](object *T, err error) (*T, error) {
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // nil means that the object does not exist
	}
	if err != nil {
		return nil, err
	}
	return object, nil
}
