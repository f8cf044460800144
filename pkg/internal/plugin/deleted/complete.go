package deleted

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// completion offers words for each volume whose claim is deleted. To be quick, it lists only volumes and claims.
func completion(o *options.Options, namespace string, wordsOf func(*corev1.PersistentVolume) []string) query.Completion {
	return func(ctx context.Context) (words []string, _ error) {
		c, err := connect(ctx, o, false)
		if err != nil {
			return nil, err
		}
		all, err := listPVs(ctx, c)
		s := &snapshot{namespace: namespace}
		_ = s.readClaims(ctx, c) // Without the claims, only the terminating ones are not offered.
		for _, pv := range all {
			lacksClaim := pv.Spec.ClaimRef != nil && (showsRelease(pv) || pv.Spec.ClaimRef.UID == "" || s.isDeleted(s.claims[guard.ClaimOf(pv)]))
			if lacksClaim {
				words = append(words, wordsOf(pv)...)
			}
		}
		return words, err
	}
}

func namespaceOf(pv *corev1.PersistentVolume) []string { return []string{pv.Spec.ClaimRef.Namespace} }

func driverOf(pv *corev1.PersistentVolume) []string {
	if name := locate.VolumeDriver(pv); name != locate.NoDriver {
		return []string{name}
	}
	return nil
}

func (o *undeleteCommand) completeArgument(ctx context.Context) ([]string, error) {
	namespace, err := namespaceOrDefault(ctx, o.Options, o.request.Namespace)
	if err != nil || o.request.all {
		return nil, err
	}
	return completion(o.Options, namespace, func(pv *corev1.PersistentVolume) []string {
		switch claim := guard.ClaimOf(pv); {
		case slices.Contains(o.Args, claim.Name), slices.Contains(o.Args, "pv/"+pv.Name):
		case claim.Namespace == namespace:
			return []string{claim.Name, "pv/" + pv.Name}
		case o.request.Namespace == "": // A volume needs no --namespace.
			return []string{"pv/" + pv.Name}
		}
		return nil
	})(ctx)
}
