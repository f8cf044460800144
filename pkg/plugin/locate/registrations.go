package locate

import (
	"context"
	"strings"

	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// Registration sums up what the CSINode objects say about one driver.
type Registration struct {
	// Nodes is the number of nodes on which the driver is registered.
	Nodes int
	// KeySets has each distinct set of topology keys as a label selector, such as "region,zone".
	KeySets sets.Set[string]
}

// ReadRegistrations lists the CSINode objects, and returns the Registration of each driver. With an
// error, it returns what was read before it.
func ReadRegistrations(ctx context.Context, client kubernetes.Interface) (map[string]Registration, error) {
	byDriver := map[string]Registration{}
	add := func(node *storagev1.CSINode) {
		for _, driver := range node.Spec.Drivers {
			registration, isKnown := byDriver[driver.Name]
			if !isKnown {
				registration.KeySets = sets.New[string]()
			}
			registration.Nodes++
			if len(driver.TopologyKeys) > 0 {
				registration.KeySets.Insert(strings.Join(topology.KeySet(driver.TopologyKeys), ","))
			}
			byDriver[driver.Name] = registration
		}
	}
	err := Each(ctx, Query{Resource: "csinodes"}, client.StorageV1().CSINodes().List, add)
	return byDriver, err
}
