package lookup

import (
	"cmp"
	"context"
	"fmt"
	"iter"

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
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/secretcache"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Cache provides the objects in the informer caches, which callers must not modify. Its methods
// return nil for an object that does not exist. A sidecar that runs on each node also omits the PVs
// and PVCs that it doesn't need; see docs/design/node-caches.md.
type Cache interface {
	Claim(namespace, name string) *corev1.PersistentVolumeClaim
	PV(name string) *corev1.PersistentVolume
	Class(name string) *storagev1.StorageClass
	Classes() []*storagev1.StorageClass

	// PVsByHandle returns the PersistentVolumes with the volume handle, as provisioning.HandleOf
	// determines it. The caller may modify the slice.
	PVsByHandle(handle string) []*corev1.PersistentVolume
	// PVsByPath returns the PersistentVolumes whose directory, such as an NFS export, has this path.
	PVsByPath(path string) []*corev1.PersistentVolume
	// ReleasedPVsByPath returns those of them whose deletion may have begun.
	ReleasedPVsByPath(path string) []*corev1.PersistentVolume
	// PVsInside yields the PersistentVolumes that may be inside the volume with these keys; see
	// directory.Directory.KeysOfVolume.
	PVsInside(keys []string) iter.Seq[*corev1.PersistentVolume]
	// PVOfClaim returns the PersistentVolume whose claimRef has this UID. It needs to find only those
	// that were named under earlier values of the --volume-name-* flags; see Settings.IsEarlierName.
	PVOfClaim(claim types.UID) *corev1.PersistentVolume
	// PVsOfClaimName returns the PersistentVolumes of a class whose claimRef has this name, with any UID.
	PVsOfClaimName(class string, claim types.NamespacedName) []*corev1.PersistentVolume
	// FindPVs scans the driver's PersistentVolumes, and returns those that match.
	FindPVs(match func(*corev1.PersistentVolume) bool) []*corev1.PersistentVolume
	// ClaimsAskingFor returns the unbound claims that name the PersistentVolume in volumeName.
	ClaimsAskingFor(pvName string) []*corev1.PersistentVolumeClaim

	// AttachmentsOf returns the VolumeAttachments of a PersistentVolume. The result is empty if
	// VolumeAttachments are not watched.
	AttachmentsOf(pvName string) []*storagev1.VolumeAttachment
	// Grants returns the ReferenceGrants of a namespace, or an error if they could not be read.
	Grants(namespace string) ([]*gatewayv1beta1.ReferenceGrant, error)
	// CaughtUp reports whether the cache has all changes to the resource that were made before the
	// controllers of this process started.
	CaughtUp(resource cluster.Resource) bool
}

// Topologies knows the topology of the driver's nodes.
type Topologies interface {
	// Require computes the topology requirement of a CreateVolume request. The result is read-only.
	Require(ctx context.Context, in topology.Request) (*csi.TopologyRequirement, error)
	// CanRequire reports whether the caches show that Require would succeed.
	CanRequire(in topology.Request) bool
	// Reaches reports whether the node satisfies the affinity of a volume.
	Reaches(ctx context.Context, node string, affinity *corev1.VolumeNodeAffinity) (bool, error)
	// Unreachable reports whether it is certain that no node can reach a volume with these topologies.
	Unreachable(accessible []*csi.Topology) bool
}

// Reader reads Kubernetes objects for one CSI driver, from the caches or from the API server. Its
// fields must not change after the first call. It is safe for concurrent use.
type Reader struct {
	Client    kubernetes.Interface
	Snapshots snapshotclient.Interface
	Cache     Cache
	Settings  provisioning.Settings
	// Clock is the API server's clock, by which delete delays are counted.
	Clock *cluster.ServerClock

	// DeletionClient has its own rate limit, for reads that confirm a deletion. It defaults to Client.
	DeletionClient kubernetes.Interface
	// BeforeSaveClient has its own rate limit, for ClaimantBeforeSave and ClaimBeforeCopy. It defaults
	// to DeletionClient.
	BeforeSaveClient kubernetes.Interface

	// Secrets caches the provisioner Secrets. It is nil without --secret-cache-ttl, and is usable even then.
	Secrets *secretcache.Cache
	// Topologies is nil if the driver does not support topology.
	Topologies Topologies
	// Translator is nil if the driver replaces no in-tree plugin.
	Translator provisioning.Translator
	// VACEnabled reports whether the feature gate VolumeAttributesClass is enabled. If the function
	// is nil, the gate counts as disabled.
	VACEnabled func() bool
	// Node is the name of this process's node with --node-deployment, and is empty otherwise.
	Node string
	// NodeTopology is the topology of that node, or nil if it is unknown.
	NodeTopology *csi.Topology
	// Scope says which PVs and PVCs Cache stores. It is nil if Cache has those of all nodes.
	Scope *nodecache.Scope

	// listedPVs supplements the cache of PVs until Cache.CaughtUp is true.
	listedPVs sharedList[*volumeList]
	// listedAttachments does the same for VolumeAttachments, by the name of their PV.
	listedAttachments sharedList[nameIndex]
	// listedNamesakes does the same for the driver's PVs, by the namespace and name in claimRef.
	listedNamesakes sharedList[nameIndex]

	// currentReads limits the concurrent requests of Current.
	currentReads readLimit
}

// Claim reads a claim from the API server. It returns nil if no claim with this UID exists.
func (r *Reader) Claim(
	ctx context.Context, namespace, name string, uid types.UID,
) (*corev1.PersistentVolumeClaim, error) {
	return getClaim(ctx, r.Client, namespace, name, uid)
}

func getClaim(
	ctx context.Context, client kubernetes.Interface, namespace, name string, uid types.UID,
) (*corev1.PersistentVolumeClaim, error) {
	live, err := getNamedClaim(ctx, client, namespace, name)
	if live == nil || live.UID != uid {
		return nil, err
	}
	return live, nil
}

// getNamedClaim reads the claim with that name, whatever its UID. It returns nil if there is none.
func getNamedClaim(
	ctx context.Context, client kubernetes.Interface, namespace, name string,
) (*corev1.PersistentVolumeClaim, error) {
	claims := client.CoreV1().PersistentVolumeClaims(namespace)
	live, err := objectOrNil(claims.Get(ctx, name, metav1.GetOptions{}))
	if apierrors.IsForbidden(err) {
		// The sidecar may lack permission to get PVCs. It can list them, or its caches would not work.
		var list *corev1.PersistentVolumeClaimList
		if list, err = claims.List(ctx, listOptionsFor(name)); err == nil && len(list.Items) > 0 {
			live = &list.Items[0]
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read PVC %s/%s: %w", namespace, name, err)
	}
	return live, nil
}

// PV reads a PersistentVolume from the API server, and returns nil if it does not exist. Without
// permission to get PersistentVolumes, it falls back to a list, which the caches need too.
func (r *Reader) PV(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	return getPV(ctx, r.Client, name)
}

func getPV(ctx context.Context, client kubernetes.Interface, name string) (*corev1.PersistentVolume, error) {
	pvs := client.CoreV1().PersistentVolumes()
	live, err := objectOrNil(pvs.Get(ctx, name, metav1.GetOptions{}))
	if apierrors.IsForbidden(err) {
		var list *corev1.PersistentVolumeList
		list, err = pvs.List(ctx, listOptionsFor(name))
		if err == nil && len(list.Items) > 0 {
			live = &list.Items[0]
		}
	}
	if err != nil {
		return nil, fmt.Errorf("read PersistentVolume %s: %w", name, err)
	}
	return live, nil
}

// ExistingPV returns the cached PersistentVolume that has the name of the claim's volume, or nil if
// there is none. The result may belong to another claim. If the claim already got a PersistentVolume
// before the --volume-name-* flags changed, ExistingPV returns that PersistentVolume instead.
func (r *Reader) ExistingPV(claim *corev1.PersistentVolumeClaim) *corev1.PersistentVolume {
	name, err := r.Settings.ClaimVolumeName(claim)
	if err != nil {
		return nil
	}
	return r.preferOwnPV(r.Cache.PV(name), claim.UID)
}

// preferOwnPV returns pv if it belongs to the claim. If not, it looks for a PersistentVolume that
// was saved for the claim under an earlier name. If it finds none, it returns pv, which may be nil.
func (r *Reader) preferOwnPV(pv *corev1.PersistentVolume, claimUID types.UID) *corev1.PersistentVolume {
	if pv != nil && pv.Spec.ClaimRef != nil && pv.Spec.ClaimRef.UID == claimUID {
		return pv
	}
	return cmp.Or(r.Cache.PVOfClaim(claimUID), pv)
}

// listOptionsFor returns the options to list the one object with that name.
func listOptionsFor(name string) metav1.ListOptions {
	return metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector(metav1.ObjectNameField, name).String()}
}

// objectOrNil takes the results of a Get, and turns NotFound into a nil object without an error.
func objectOrNil[T any](object *T, err error) (*T, error) {
	if apierrors.IsNotFound(err) {
		return nil, nil //nolint:nilnil // The object does not exist.
	}
	if err != nil {
		return nil, err
	}
	return object, nil
}
