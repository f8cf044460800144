package explain

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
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

	// Surroundings is nil if a sidecar with this configuration is taken to run.
	Surroundings *Surroundings

	// clock is nil if the local time counts.
	clock               *serverclock.Clock
	maxCreatesPerSource int
	// publishesCapacity reports that the sidecar is known to run with --enable-capacity.
	publishesCapacity bool
	// callerDescribesDeletion means that the caller adds the answer of the command deleted for a Terminating claim.
	callerDescribesDeletion bool
	// followed is shared by the objects of one command. If it is nil, each call reads anew.
	followed *follow.Reader
	// listedClaims replaces the requests for single PVCs. It is nil unless the command explains all.
	listedClaims waits.Claims
}

// Surroundings is what the caller has found out about the sidecar at one moment.
type Surroundings struct {
	// Running is whether a sidecar is active, and Cause why not or why that is unknown.
	Running Result
	Cause   string
	// Pod is that of the active sidecar, LeaseNamespace the namespace of its Leases; empty if unknown.
	Pod, LeaseNamespace string
	// DriverErr is why the sidecar's driver is not connected; nil if it is, or was not asked.
	DriverErr error
	// Assumed says which parts of the configuration could not be read; empty for none.
	Assumed []string
	// Records are the driver's operations on all nodes and in all namespaces, RecordsErr why some may be missing.
	Records    []operations.Record
	RecordsErr error
	// OthersErr is why Records may lack the operations of other sidecars, although it has all of this one.
	OthersErr error

	// health wins over Running and Cause: it has the state of the pods, in node deployment of the one on that node. Nil
	// if they were not read.
	health func(node string) locate.Health
	// workloads are those of a driver that has no leader.
	workloads []*locate.Deployed
	// original means that external-provisioner serves the driver.
	original bool
	// ours means that this program is seen to. delayFlag is its --delete-delay; nil if that is unknown.
	ours      bool
	delayFlag *time.Duration
}
