package deleted

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	pkgvolume "github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file has the shell completion of both commands.

// completion returns a completion that offers wordsOf each PV whose claim is deleted. To be quick,
// it lists only the PVs, and the claims of the namespace ("" for all).
func completion(
	o *options.Options, namespace string, wordsOf func(*corev1.PersistentVolume) []string,
) query.Completion {
	return func(ctx context.Context) ([]string, error) {
		c, err := connect(ctx, o, readOnly)
		if err != nil {
			return nil, err
		}

		pvs, err := listPVs(ctx, c)
		s := &clusterState{namespace: namespace}
		// If the claims can't be listed, the only loss is that Terminating claims aren't offered.
		_ = s.readClaims(ctx, c)

		var words []string
		for _, pv := range lists.Filter(pvs, s.seemsToLackClaim) {
			words = append(words, wordsOf(pv)...)
		}
		return words, err
	}
}

// seemsToLackClaim reports whether the PV is released or reserved, or its claim is deleted. Unlike
// volume.lacksClaim, it needs no indexed cluster state.
func (s *clusterState) seemsToLackClaim(pv *corev1.PersistentVolume) bool {
	if pv.Spec.ClaimRef == nil {
		return false
	}
	return pkgvolume.ShowsRelease(pv) || pv.Spec.ClaimRef.UID == "" || s.isDeleted(s.claims[deleteguard.ClaimOf(pv)])
}

// namespaceWords completes --namespace.
func namespaceWords(pv *corev1.PersistentVolume) []string {
	return []string{pv.Spec.ClaimRef.Namespace}
}

// driverWords completes --driver. It offers nothing for a volume without a CSI driver.
func driverWords(pv *corev1.PersistentVolume) []string {
	if name := locate.VolumeDriver(pv); name != locate.NoDriver {
		return []string{name}
	}
	return nil
}

// completeArgument completes the arguments of undelete. With --all, there are none.
func (o *undeleteCommand) completeArgument(ctx context.Context) ([]string, error) {
	namespace, err := namespaceOrDefault(ctx, o.Options, o.flags.Namespace)
	if err != nil || o.flags.all {
		return nil, err
	}

	complete := completion(o.Options, namespace, func(pv *corev1.PersistentVolume) []string {
		return o.argumentWords(pv, namespace)
	})
	return complete(ctx)
}

// argumentWords returns the arguments that would select the PV, unless the command line already
// has one of them.
func (o *undeleteCommand) argumentWords(pv *corev1.PersistentVolume, namespace string) []string {
	claim := deleteguard.ClaimOf(pv)
	pvArgument := "pv/" + pv.Name
	switch {
	case slices.Contains(o.Args, claim.Name), slices.Contains(o.Args, pvArgument):
		return nil
	case claim.Namespace == namespace:
		return []string{claim.Name, pvArgument}
	case o.flags.Namespace == "":
		// Without --namespace, pv/NAME works for a volume of any namespace.
		return []string{pvArgument}
	}
	return nil
}
