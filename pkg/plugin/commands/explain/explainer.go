package explain

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
)

// Explainer explains the claims and PersistentVolumes of one driver. Its fields are set once. Its
// methods must not be called concurrently.
type Explainer struct {
	// Reader reads the objects that the checks need. Its caches must be synced.
	Reader *lookup.Reader
	// Ownership decides which claims this node serves. It is nil without --node-deployment.
	Ownership *nodedeployment.Ownership
	// ClaimsBySource returns the claims whose data source has that key, as made by source.Key.
	ClaimsBySource func(key string) []*corev1.PersistentVolumeClaim
	// Segments returns the topology segments in which the driver has nodes, or false if they are
	// not known.
	Segments func() ([]map[string]string, bool)
	// SecretExists reads the metadata of a Secret and returns the error of the request.
	SecretExists func(ctx context.Context, namespace, name string) error
	// Operations describes the Leases in which CreateVolume operations are recorded. It is nil if
	// there are none.
	Operations *operations.Config
	// RetryStart is the first interval of the controllers' backoff.
	RetryStart time.Duration
	// RetryMax is the longest interval of the controllers' backoff.
	RetryMax time.Duration

	// Surroundings is what is known about the real sidecar. If it is nil, the Explainer assumes that
	// a sidecar with this configuration is running.
	Surroundings *Surroundings

	// clock tells the API server's time. If it is nil, the local time is used.
	clock *cluster.ServerClock
	// maxCreatesPerSource is the sidecar's limit on concurrent CreateVolume calls for one data source.
	maxCreatesPerSource int
	// publishesCapacity means that the sidecar is known to run with --enable-capacity.
	publishesCapacity bool
	// callerDescribesDeletion means that the caller says what happens to the data of a Terminating
	// claim, so the Explainer adds no warning of its own.
	callerDescribesDeletion bool
	// related lists pods, nodes and other objects once for all objects of a command. If it is nil,
	// each call lists them again.
	related *follow.Reader
	// named replaces the requests for the PVC that the user has named. It may be nil.
	named *namedClaim
	// allClaims replaces the requests for single PVCs. It is nil except with --all-namespaces.
	allClaims waits.Claims
}

// Surroundings is what the caller has found out about the driver's sidecar at one moment.
type Surroundings struct {
	// Running says whether a sidecar is active.
	Running Result
	// Cause is why no sidecar is active, or why that is unknown.
	Cause string
	// Pod is the name of the active sidecar's pod. It is empty if unknown.
	Pod string
	// LeaseNamespace is the namespace of the sidecar's Leases. It is empty if unknown.
	LeaseNamespace string
	// DriverErr is why the sidecar's driver is not connected. It is nil if the driver is connected
	// or was not asked.
	DriverErr error
	// Assumed has a phrase for each part of the configuration that could not be read.
	Assumed []string
	// Records are the driver's operations on all nodes and in all namespaces.
	Records []operations.Record
	// RecordsErr is why Records may be incomplete.
	RecordsErr error
	// OthersErr is why Records may lack the operations of other sidecars, although it has all
	// operations of this sidecar.
	OthersErr error

	// podHealth returns the state of the sidecar's pods or, in node deployment, of the pod on that
	// node. It takes precedence over Running and Cause, and is nil if the pods were not read.
	podHealth func(node string) locate.Health
	// workloads are the workloads that run the sidecar. They are set only if no leader's pod was found.
	workloads []*locate.Deployed
	// serving says which program serves the driver.
	serving retention.Serving
}

// relatedObjects returns lazy lists of the objects around the PVCs of a namespace, such as their
// pods and nodes.
func (x *Explainer) relatedObjects(ctx context.Context, namespace string) *waits.Cluster {
	reader := x.related
	if reader == nil {
		reader = follow.New(ctx, x.Reader.Client, namespace)
	}
	reader.Now = x.clock.Now()
	return &reader.Cluster
}

// operationRecords returns the driver's recorded operations, with an error if some may be missing.
func (x *Explainer) operationRecords(ctx context.Context) ([]operations.Record, error) {
	switch {
	case x.Surroundings != nil:
		return x.Surroundings.Records, x.Surroundings.RecordsErr
	case x.Operations != nil:
		return operations.Reader{}.List(ctx, *x.Operations)
	default:
		return nil, nil
	}
}

// explainsAllClaims reports whether the Explainer works for --all-namespaces.
func (x *Explainer) explainsAllClaims() bool {
	return x.allClaims != nil
}

// serving returns what is known about the program that serves the driver.
func (x *Explainer) serving() retention.Serving {
	if x.Surroundings == nil {
		return retention.Serving{}
	}
	return x.Surroundings.serving
}

// hasAssumptions reports whether part of the sidecar's configuration is assumed instead of read.
func (x *Explainer) hasAssumptions() bool {
	return x.Surroundings != nil && len(x.Surroundings.Assumed) > 0
}
