package volume

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// This file determines which single node a volume or a request belongs to.

// IsSegmentOfNode reports whether a topology segment names the node, as that of local storage does.
func IsSegmentOfNode(segment map[string]string, node string) bool {
	return node != "" && slices.Contains(slices.Collect(maps.Values(segment)), node)
}

// ProvisionedOn returns the node whose sidecar provisioned the volume, or "" if it was provisioned
// without --node-deployment. It parses the provisioner's identity in the volume attributes, which
// is <milliseconds>-<number>-<driver>, followed by -<node> with that flag.
func ProvisionedOn(pv *corev1.PersistentVolume, driver string) string {
	if pv.Spec.CSI == nil {
		return ""
	}
	parts := strings.SplitN(pv.Spec.CSI.VolumeAttributes[wellknown.AttributeIdentity], "-", 3)
	if len(parts) != 3 {
		return ""
	}
	node, ok := strings.CutPrefix(parts[2], driver+"-")
	if !ok {
		return ""
	}
	return node
}
