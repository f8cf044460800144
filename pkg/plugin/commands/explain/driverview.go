package explain

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/topologyinformer"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/caches"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// This file builds the same caches as a driver's sidecar, so that the checks of the controllers see
// what they would see in the sidecar.

// cachePollInterval is how often waitForCaches checks whether the caches are synced.
const cachePollInterval = 20 * time.Millisecond

// driverView explains the objects of one driver until it is closed.
type driverView struct {
	explainer *Explainer
	// baseReport has the fields that the reports about all objects of the driver share.
	baseReport reportJSON
	// close stops the informers and waits for them to end.
	close func()
}

// openDriverView finds the sidecar of a driver and fills the caches as that sidecar does. The
// caller must close the view.
func (inv *invocation) openDriverView(ctx context.Context, driverName string) (*driverView, error) {
	sidecar := inv.sidecarOf(ctx, driverName)
	opts := sidecar.options
	publishesCapacity := opts.Capacity.Enabled
	opts.Capacity.Enabled = false // Capacity tracking would need further caches.

	// The downloads come after the search, whose access reviews could time out beside them.
	if inv.pvName == "" {
		// A user with the driver's identity gets no limited answer, and the caches name all missing permissions.
		err := inv.listCluster(ctx)
		if err != nil && (inv.identity == nil || !apierr.Denied(err)) {
			return nil, err
		}
	}

	// The report shows only capabilities that are known, and never the assumed ones.
	identity := ptr.Deref(inv.identity, driver.Identity{Name: driverName})
	baseReport := newReport(identity, opts.NodeName())
	if inv.identity == nil {
		assumed, err := inv.assumeIdentity(driverName)
		if err != nil {
			return nil, err
		}
		identity = assumed
		sidecar.surroundings.Assumed = append(sidecar.surroundings.Assumed, "a driver with the necessary capabilities")
	}

	sidecarCaches, err := inv.newCaches(ctx, opts, identity)
	if err != nil {
		return nil, err
	}
	explainer, err := inv.newExplainer(opts, sidecarCaches)
	if err != nil {
		return nil, err
	}
	explainer.Surroundings = sidecar.surroundings
	explainer.publishesCapacity = publishesCapacity

	if err := inv.preload(sidecarCaches); err != nil {
		return nil, err
	}
	stopCaches := startCaches(ctx, sidecarCaches)
	inv.readAhead()
	if err := waitForCaches(ctx, sidecarCaches.Informers); err != nil {
		stopCaches()
		return nil, err
	}
	return &driverView{explainer: explainer, baseReport: baseReport, close: stopCaches}, nil
}

// newCaches returns the caches of a sidecar with these options. They are not started yet.
func (inv *invocation) newCaches(
	ctx context.Context, opts *options.Options, identity driver.Identity,
) (*caches.Caches, error) {
	if inv.shared == nil {
		// The caches would wait for an API server that cannot be reached, without naming the cause.
		if err := inv.api.Core.Discovery().RESTClient().Get().AbsPath("/api").Do(ctx).Error(); err != nil {
			return nil, fmt.Errorf("contact the API server: %w", err)
		}
	}

	if opts.Node.Enabled && inv.connection == nil {
		nodeInfo, err := inv.readNodeInfo(ctx, identity.Name, opts.NodeName())
		if err != nil {
			return nil, err
		}
		identity.Node = nodeInfo
	}
	return caches.New(ctx, opts, inv.api, identity)
}

// readNodeInfo stands in for the call NodeGetInfo when there is no connection to the driver. It
// reads the node's topology from its CSINode and Node.
func (inv *invocation) readNodeInfo(ctx context.Context, driverName, node string) (*csi.NodeGetInfoResponse, error) {
	index, err := topologyinformer.New(topologyinformer.Config{
		Driver:   driverName,
		Client:   inv.api.Core,
		Metadata: inv.api.Metadata,
	})
	if err != nil {
		return nil, err
	}

	member, err := index.Live(ctx, node)
	if err != nil {
		return nil, err
	}
	return nodeInfoOf(node, member)
}

// nodeInfoOf rebuilds the driver's NodeGetInfoResponse from what the kubelet has stored in the
// CSINode and Node. The response is empty for a driver without topology.
func nodeInfoOf(node string, member topology.Member) (*csi.NodeGetInfoResponse, error) {
	if member.Registered && len(member.Keys) == 0 {
		return &csi.NodeGetInfoResponse{}, nil
	}

	segment, err := member.Select(node)
	if err != nil {
		return nil, fmt.Errorf("read the topology of node %q from CSINode and Node: %w", node, err)
	}
	return &csi.NodeGetInfoResponse{AccessibleTopology: &csi.Topology{Segments: segment.Map()}}, nil
}

// newExplainer returns an Explainer that is configured like the controllers of a sidecar with these
// options.
func (inv *invocation) newExplainer(opts *options.Options, sidecarCaches *caches.Caches) (*Explainer, error) {
	reader := sidecarCaches.Reader
	ownership, err := inv.newOwnership(opts, reader)
	if err != nil {
		return nil, err
	}

	return &Explainer{
		Reader:         reader,
		Ownership:      ownership,
		Operations:     opts.OperationsConfig(inv.api, reader.Settings.Driver),
		RetryStart:     opts.Work.RetryStart,
		RetryMax:       opts.Work.RetryMax,
		ClaimsBySource: sidecarCaches.Informers.ClaimsBySource,
		Segments: func() ([]map[string]string, bool) {
			return knownSegments(sidecarCaches.Topology)
		},
		SecretExists:            inv.readSecretMetadata,
		clock:                   inv.clock,
		maxCreatesPerSource:     opts.Work.MaxCreatesPerSource,
		callerDescribesDeletion: true,
		related:                 inv.related,
		named:                   inv.named,
		allClaims:               inv.allClaims,
	}, nil
}

// newOwnership returns the Ownership that decides which claims this node serves. It returns nil
// without --node-deployment.
func (inv *invocation) newOwnership(opts *options.Options, reader *lookup.Reader) (*nodedeployment.Ownership, error) {
	if !opts.Node.Enabled {
		return nil, nil
	}

	// Assigning a nil connection would make the interface non-nil.
	var capacity nodedeployment.CapacityGetter
	if inv.connection != nil {
		capacity = inv.connection
	}
	return opts.Ownership(reader, capacity, nil)
}

// readSecretMetadata returns nil if the Secret exists. It never reads the Secret's contents,
// and asks only once for a Secret that many PVCs share.
func (inv *invocation) readSecretMetadata(ctx context.Context, namespace, name string) error {
	key := types.NamespacedName{Namespace: namespace, Name: name}
	if _, isRead := inv.secretErrs[key]; !isRead {
		secrets := inv.api.Metadata.Resource(corev1.SchemeGroupVersion.WithResource("secrets"))
		_, inv.secretErrs[key] = secrets.Namespace(namespace).Get(ctx, name, metav1.GetOptions{})
	}
	return inv.secretErrs[key]
}

// knownSegments returns the topology segments of the driver's nodes. They are not known in node
// deployment, or for a driver without topology.
func knownSegments(index *topologyinformer.Index) (all []map[string]string, known bool) {
	if index == nil || !index.HasSynced() {
		return nil, false
	}

	// AddHandler calls the handler with the existing segments before it returns.
	index.AddHandler(func(added, _ []topology.Segment) {
		for _, segment := range added {
			all = append(all, segment.Map())
		}
	})
	return all, true
}

// startCaches runs the caches in the background. The returned function stops them and waits until
// they have ended.
func startCaches(ctx context.Context, sidecarCaches *caches.Caches) (stop func()) {
	runCtx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() { sidecarCaches.Run(runCtx) })

	return func() {
		cancel()
		running.Wait()
	}
}

// waitForCaches returns when the caches are synced. It returns an error as soon as the API server
// refuses a list, or when ctx ends.
func waitForCaches(ctx context.Context, informers *cluster.Informers) error {
	for !informers.Synced() {
		if err := informers.Refused(); err != nil {
			return fmt.Errorf("insufficient permissions: %w; "+
				"bind the ClusterRole of explain-rights.yaml to this user", err)
		}

		select {
		case <-time.After(cachePollInterval):
			// Check again.
		case <-ctx.Done():
			return informers.WaitForSync(ctx) // Its error names the caches that are not synced.
		}
	}
	return nil
}
