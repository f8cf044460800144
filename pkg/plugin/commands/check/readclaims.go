package check

// This file finds incorrect retention settings on the driver's PVCs, such as an annotation that has
// an effect only on a StorageClass.

import (
	"context"
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// maxClaimMistakes limits the number of checks about PVCs, because one template can put the same
// mistake on thousands of them.
const maxClaimMistakes = 5

// claimMistakes are the incorrect settings on the PVCs of a driver.
type claimMistakes struct {
	// messages describe the first maxClaimMistakes mistakes.
	messages []string
	// omitted is the number of further mistakes.
	omitted int
	// err is the error from listing the PVCs. The other fields keep what was found before it.
	err error
}

// readClaimMistakes lists the PVCs of all namespaces, and returns the mistakes on those that belong
// to one of the classes.
func readClaimMistakes(
	ctx context.Context, client kubernetes.Interface, classes []storagev1.StorageClass, inSidecarContainer bool,
) claimMistakes {
	if len(classes) == 0 {
		return claimMistakes{}
	}
	classesByName := locate.Classes{}
	for _, class := range classes {
		classesByName[class.Name] = &class
	}

	query := locate.Query{Resource: "persistentvolumeclaims"}
	if inSidecarContainer {
		query.PageSize = 500 // The sidecar shares its memory limit with this command.
	}

	var mistakes claimMistakes
	list := client.CoreV1().PersistentVolumeClaims(metav1.NamespaceAll).List
	err := locate.Each(ctx, query, list, func(claim *corev1.PersistentVolumeClaim) {
		if class := classesByName[volume.ClassName(claim)]; class != nil {
			mistakes.collect(claim, class)
		}
	})
	mistakes.err = errors.Unwrap(err) // The check's message names the PVCs itself.
	return mistakes
}

// collect adds the mistakes of one PVC.
func (m *claimMistakes) collect(claim *corev1.PersistentVolumeClaim, class *storagev1.StorageClass) {
	for _, mistake := range retention.ClaimMistakes(claim, class) {
		if len(m.messages) < maxClaimMistakes {
			m.messages = append(m.messages, fmt.Sprintf("PVC %s/%s: %s", claim.Namespace, claim.Name, mistake))
		} else {
			m.omitted++
		}
	}
}
