package retention

import (
	"encoding/json"
	"fmt"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// fluxManager is the field manager of Flux's Kustomizations. It takes over the fields of kubectl's managers, and so
// removes those that are not in Git.
const fluxManager = "kustomize-controller"

// underFlux returns a warning if Flux is going to remove this annotation from the class, and otherwise "".
func (e entry) underFlux(class *storagev1.StorageClass) string {
	if e.key == wellknown.AnnTemporaryOwners { // Losing it puts no data at risk.
		return ""
	}
	managedByFlux, setByKubectl := false, false
	for _, fields := range class.ManagedFields {
		managedByFlux = managedByFlux || fields.Manager == fluxManager
		ownsKey := ownsAnnotation(fields.FieldsV1, e.key)
		if ownsKey && !strings.HasPrefix(fields.Manager, "kubectl") {
			return ""
		}
		setByKubectl = setByKubectl || ownsKey
	}
	if !managedByFlux || !setByKubectl {
		return ""
	}
	return fmt.Sprintf("%s was set with kubectl, but Flux manages the class and will remove it: put the annotation in Git", e)
}

func ownsAnnotation(fields *metav1.FieldsV1, key string) bool {
	var owned struct {
		Metadata struct {
			Annotations map[string]struct{} `json:"f:annotations"`
		} `json:"f:metadata"`
	}
	if fields == nil {
		return false
	}
	err := json.Unmarshal(fields.GetRawBytes(), &owned)
	_, found := owned.Metadata.Annotations["f:"+key]
	return err == nil && found
}
