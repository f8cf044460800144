package retention

// Flux takes over the fields that kubectl has set on an object, and then removes those that aren't
// in Git. A StorageClass can lose its delete delay that way, so this file warns beforehand.

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// fluxManager is the field manager of Flux's Kustomizations.
const fluxManager = "kustomize-controller"

// fluxWarning returns a warning if Flux is going to remove this annotation from the class, and
// otherwise "".
func (e entry) fluxWarning(class *storagev1.StorageClass) string {
	if e.key == wellknown.AnnTemporaryOwners {
		return "" // Losing this annotation puts no data at risk.
	}
	if !isManagedByFlux(class) || !isSetOnlyByKubectl(class, e.key) {
		return ""
	}
	return fmt.Sprintf("%s was set with kubectl, but Flux manages the class and will remove it: "+
		"put the annotation in Git", e)
}

func isManagedByFlux(class *storagev1.StorageClass) bool {
	return slices.ContainsFunc(class.ManagedFields, func(managed metav1.ManagedFieldsEntry) bool {
		return managed.Manager == fluxManager
	})
}

// isSetOnlyByKubectl reports whether an annotation of the class has field managers, and all of them
// are kubectl's, such as "kubectl-annotate" and "kubectl-edit".
func isSetOnlyByKubectl(class *storagev1.StorageClass, key string) bool {
	isSetByKubectl := false
	for _, managed := range class.ManagedFields {
		if !includesAnnotation(managed.FieldsV1, key) {
			continue
		}
		if !strings.HasPrefix(managed.Manager, "kubectl") {
			return false
		}
		isSetByKubectl = true
	}
	return isSetByKubectl
}

// includesAnnotation reports whether a manager's set of fields has the annotation. It is false if
// fields is nil or can't be parsed.
func includesAnnotation(fields *metav1.FieldsV1, key string) bool {
	if fields == nil {
		return false
	}

	// In this format, the name of each field has the prefix "f:".
	var owned struct {
		Metadata struct {
			Annotations map[string]struct{} `json:"f:annotations"`
		} `json:"f:metadata"`
	}
	if err := json.Unmarshal(fields.GetRawBytes(), &owned); err != nil {
		return false
	}
	_, found := owned.Metadata.Annotations["f:"+key]
	return found
}
