package audit

// This file links volumes without a PersistentVolume to unbound PVCs. A volume that matches one
// isn't leaked: it is still being provisioned.

import (
	"context"
	"fmt"
	"regexp"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// readUnboundClaims counts the driver's unbound PVCs. It sets the Claim of each unaccounted volume
// whose ID contains the volume name or the UID of such a PVC.
func (a *auditor) readUnboundClaims(ctx context.Context) error {
	// The values of both maps are PVCs, as namespace/name.
	byVolumeName := map[string]string{}
	byUID := map[string]string{}

	list := a.cfg.Client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List
	for claim, err := range cluster.Items[corev1.PersistentVolumeClaim](ctx, list) {
		if err != nil {
			return fmt.Errorf("list PersistentVolumeClaims: %w", err)
		}
		isBound := claim.Spec.VolumeName != ""
		if isBound || !volume.OwnedClaim(claim, a.cfg.Driver, a.cfg.InTree) {
			continue
		}

		volumeName, err := volume.Name(a.cfg.VolumeNamePrefix, a.cfg.VolumeNameUUIDLength, claim.UID)
		if err != nil {
			return fmt.Errorf("PVC %s/%s: %w", claim.Namespace, claim.Name, err)
		}
		a.report.UnboundClaims++
		claimName := claim.Namespace + "/" + claim.Name
		byVolumeName[volumeName] = claimName
		byUID[string(claim.UID)] = claimName
	}

	for i := range a.report.Unaccounted {
		unaccounted := &a.report.Unaccounted[i]
		unaccounted.Claim = claimByVolumeName(unaccounted.ID, a.cfg.VolumeNamePrefix, byVolumeName)
		if unaccounted.Claim == "" {
			unaccounted.Claim = claimByUID(unaccounted.ID, byUID)
		}
	}
	return nil
}

// claimByVolumeName returns the PVC whose volume name occurs in the ID, or "" if there is none. The
// keys of claims are volume names, which all begin with the prefix and have the same length.
func claimByVolumeName(id, prefix string, claims map[string]string) string {
	nameLength := 0
	for name := range claims {
		nameLength = len(name)
		break // Any name will do.
	}
	if nameLength == 0 {
		return ""
	}

	// Look up each substring that could be a name, instead of searching the ID for every name.
	for start := 0; start+nameLength <= len(id); start++ {
		if !strings.HasPrefix(id[start:], prefix+"-") {
			continue
		}
		if claim, found := claims[id[start:start+nameLength]]; found {
			return claim
		}
	}
	return ""
}

var uuidPattern = regexp.MustCompile(`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`)

// claimByUID returns the PVC whose UID occurs in the ID, or "" if there is none. It finds volumes
// that were named by --volume-name-template or by earlier flags, whose names have only the UID in
// common.
func claimByUID(id string, claims map[string]string) string {
	for _, uid := range uuidPattern.FindAllString(id, -1) {
		if claim, found := claims[uid]; found {
			return claim
		}
	}
	return ""
}
