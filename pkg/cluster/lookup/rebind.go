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
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// CachedNamesakes returns the cached namesakes of the claim that have its StorageClass. Namesakes are
// the PersistentVolumes whose claimRef has the claim's namespace and name, whatever its UID. A
// recreated claim may be rebound to one of them; see package rebind.
func (r *Reader) CachedNamesakes(claim *corev1.PersistentVolumeClaim) []*corev1.PersistentVolume {
	return r.Cache.PVsOfClaimName(volume.ClassName(claim),
		types.NamespacedName{Namespace: claim.Namespace, Name: claim.Name})
}

// NamesakeNames returns the names of the claim's possible namesakes, perhaps with duplicates. After
// a start or a change of leader, the cache may lack the last writes of the previous process. Until
// the cache has caught up, the names also come from one list request, which all callers share.
func (r *Reader) NamesakeNames(ctx context.Context, claim *corev1.PersistentVolumeClaim) ([]string, error) {
	listed, err := r.listedNamesakes.get(ctx, r, cluster.PVs, r.listNamesakes)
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

// listNamesakes lists the driver's PersistentVolumes, and returns their names by the namesakeKey of
// their claimRef. It skips those that the cache of this node would not store.
func (r *Reader) listNamesakes(ctx context.Context) (nameIndex, error) {
	index := nameIndex{}
	for pv, err := range cluster.Items[corev1.PersistentVolume](ctx, r.Client.CoreV1().PersistentVolumes().List) {
		if err != nil {
			return nil, err
		}
		if r.Scope != nil && !r.Scope.NeedsPV(pv) {
			continue
		}
		if ref := pv.Spec.ClaimRef; ref != nil && r.Settings.OursPV(pv) {
			key := namesakeKey(ref.Namespace, ref.Name)
			index[key] = append(index[key], pv.Name)
		}
	}
	return index, nil
}

// RebindFacts reads the named PersistentVolumes from the API server, and then the claim.
// BindingFacts.Claim is nil if the claim is gone. If names is empty, it sends no request.
func (r *Reader) RebindFacts(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass, names []string,
) (facts rebind.BindingFacts, err error) {
	facts = rebind.BindingFacts{Settings: r.Settings, Claim: claim, Class: class}
	if len(names) == 0 {
		return facts, nil
	}

	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		pv, err := r.PV(ctx, name)
		if err != nil {
			return facts, err
		}
		if pv != nil {
			facts.Volumes = append(facts.Volumes, rebind.VolumeOf(r.Settings, pv, class, time.Now()))
		}
	}

	// Read the claim last. If it still exists, no volume above can belong to a later claim of its
	// name.
	facts.Claim, err = r.Claim(ctx, claim.Namespace, claim.Name, claim.UID)
	return facts, err
}

// DecideRebind calls rebind.Decide. If the decision depends on the age of the namespace, it reads
// the namespace, sets facts.NamespaceCreated and decides again. If that read fails, it returns the
// provisional decision together with the error.
func (r *Reader) DecideRebind(ctx context.Context, facts *rebind.BindingFacts) (decision rebind.Decision, err error) {
	if decision = rebind.Decide(*facts); !decision.NeedsNamespace {
		return decision, nil
	}

	namespace, err := r.Client.CoreV1().Namespaces().Get(ctx, facts.Claim.Namespace, metav1.GetOptions{})
	if err != nil {
		return decision, fmt.Errorf("read namespace %s: %w", facts.Claim.Namespace, err)
	}
	facts.NamespaceCreated = namespace.CreationTimestamp.Time
	return rebind.Decide(*facts), nil
}
