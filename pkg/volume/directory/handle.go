package directory

import (
	"strings"
	"unicode"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// FixesHandle reports whether the parameters of a CreateVolume request spell out every element of
// the volume handle. That shows that the StorageClass is meant to give this volume to all its PVCs.
// A false match would let two PVCs share a volume. So unlike provisioning.MayBeOlder, FixesHandle
// accepts neither a partial match nor a PVC's name.
func FixesHandle(parameters map[string]string, handle string) bool {
	elements := sets.New("") // A slash at either end of the handle needs no parameter.
	for key, value := range parameters {
		if !strings.HasPrefix(key, wellknown.ReservedPrefix) {
			elements.Insert(strings.Split(value, "/")...)
		}
	}
	return strings.ContainsFunc(handle, unicode.IsLetter) && elements.HasAll(strings.Split(handle, "/")...)
}
