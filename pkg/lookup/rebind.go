package lookup

import (
	"context"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodecache"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// namesakeIndex is implemented by a Cache that finds PersistentVolumes by the name of their claim.
type namesakeIndex interface {
	PVsOfClaimName(class string, claim types.NamespacedName) []*corev1.PersistentVolume
}

var _ namesakeIndex = (*cluster.Informers)(nil)

// CachedNamesakes returns the cached PersistentVolumes of the claim's class that refer to a claim of its name.
func (r *Reader) CachedNamesakes(claim *corev1.PersistentVolumeClaim) []*corev1.PersistentVolume {
	index, ok := r.Cache.(namesakeIndex)
	if !ok {
		return nil
	}
	return index.PVsOfClaimName(volume.ClassName(claim), types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name})
}

// NamesakeNames returns the names of the PersistentVolumes that may refer to a claim of this one's name. Until the cache
// has caught up, it also looks at a list that all callers share.
func (r *Reader) NamesakeNames(ctx context.Context, claim *corev1.PersistentVolumeClaim) ([]string, error) {
	listed, err := r.listedNamesakes.get(ctx, r.Cache, cluster.PVs, r.listNamesakes)
	if err != nil {
		return nil, fmt.Errorf("list PersistentVolumes: %w", err)
	}
	names := slices.Clone(listed[namesakeKey(claim.Namespace, claim.Name)])
	for _, pv := range r.CachedNamesakes(claim) {
		names = append(names, pv.Name)
	}
	return names, nil
}

func namesakeKey(namespace, name string) string { return namespace + "/" + name }

// listNamesakes returns the PersistentVolumes of the driver by namesakeKey, except those that the cache would drop.
func (r *Reader) listNamesakes(ctx context.Context) (nameIndex, error) {
	index := nameIndex{}
	scope := nodecache.Of(r.Cache)
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, r.Client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return nil, err
		}
		if scope != nil && !scope.NeedsPV(pv) {
			continue
		}
		if ref := pv.Spec.ClaimRef; ref != nil && r.Settings.OursPV(pv) {
			key := namesakeKey(ref.Namespace, ref.Name)
			index[key] = append(index[key], pv.Name)
		}
	}
	return index, nil
}

// RebindFacts reads the PersistentVolumes with these names from the API server, and then the claim. Facts.Claim is nil
// if that is gone. Without names it sends no request.
func (r *Reader) RebindFacts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, names []string,
) (f rebind.Facts, err error) {
	f = rebind.Facts{Settings: r.Settings, Claim: claim, Class: class}
	if len(names) == 0 {
		return f, nil
	}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		pv, err := r.PV(ctx, name)
		if err != nil {
			return f, err
		}
		if pv != nil {
			f.Volumes = append(f.Volumes, rebind.VolumeOf(r.Settings, pv, class, time.Now()))
		}
	}
	f.Claim, err = r.Claim(ctx, claim.Namespace, claim.Name, claim.UID)
	return f, err
}

// DecideRebind is rebind.Decide, and first sets f.NamespaceCreated if the decision depends on that. If the namespace
// cannot be read, the error comes with the decision that is not final.
func (r *Reader) DecideRebind(ctx context.Context, f *rebind.Facts) (d rebind.Decision, err error) {
	if d = rebind.Decide(*f); !d.NeedsNamespace {
		return d, nil
	}
	namespace, err := r.Client.CoreV1().Namespaces().Get(ctx, f.Claim.Namespace, metav1.GetOptions{})
	if err != nil {
		return d, fmt.Errorf("read namespace %s: %w", f.Claim.Namespace, err)
	}
	f.NamespaceCreated = namespace.CreationTimestamp.Time
	return rebind.Decide(*f), nil
}
