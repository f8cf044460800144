package explain

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
)

// Explainer explains for one driver. Its fields are set once. Its methods must not be called concurrently.
type Explainer struct {
	// Reader reads the objects that the checks need. Its caches must be synced.
	Reader *lookup.Reader
	// Ownership is nil in central mode.
	Ownership *nodedeployment.Ownership
	// ClaimsBySource returns the claims whose data source has the key of source.Key.
	ClaimsBySource func(key string) []*corev1.PersistentVolumeClaim
	// Segments returns the topology segments in which the driver has nodes, false if they are not known.
	Segments func() ([]map[string]string, bool)
	// SecretExists reads the metadata of a secret and returns the error of the request.
	SecretExists func(ctx context.Context, namespace, name string) error
	// Operations describes the Leases in which operations are recorded; nil for none.
	Operations *operations.Config
	// RetryStart and RetryMax bound the back-off of the controllers.
	RetryStart, RetryMax time.Duration

	inFlight map[types.UID]*operations.Operation // by claim; read once, nil before
}
