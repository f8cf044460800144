package app

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/explain"
	"github.com/csi-sidecars/external-provisioner/pkg/lookup"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/segments"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// cachePoll is the interval at which the caches are checked for being synced.
const cachePoll = 20 * time.Millisecond

// answer implements query.
func (o *explainOptions) answer(ctx context.Context) (answer, error) {
	namespace, err := o.namespace, error(nil)
	if namespace == "" && o.claim != "" {
		if namespace, err = cluster.Namespace(ctx, o.address()); err != nil {
			return nil, err
		}
	}
	clients, err := o.readOnlyClients(ctx)
	if err != nil {
		return nil, err
	}
	identity, d, err := o.connectDriver(ctx)
	if err != nil && o.claim != "" && ctx.Err() == nil {
		return withoutDriver(ctx, clients, o, namespace, err)
	}
	if err != nil {
		return nil, err
	}
	if d != nil {
		defer d.Close()
	}
	r, err := newComponents(ctx, o.Options, &api{clients: clients}, identity)
	if err != nil {
		return nil, err
	}
	explainer, err := r.explainer(ctx, d)
	if err != nil {
		return nil, err
	}
	running, stop := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	defer tasks.Wait()
	defer stop()
	for _, task := range r.background {
		tasks.Go(func() { task.run(running) })
	}
	if err := r.awaitCaches(ctx); err != nil {
		return nil, err
	}
	report := &explainReport{Driver: identity, Node: o.nodeName()}
	switch {
	case o.all:
		return explainAll(ctx, explainer, *report, r.informers.UnboundClaims())
	case o.pv != "":
		report.Volume, err = explainer.PersistentVolume(ctx, o.pv)
	default:
		report.Claim, err = explainer.Claim(ctx, namespace, o.claim)
	}
	if err != nil {
		return nil, err
	}
	return report.json()
}

// explainer returns an Explainer with the configuration of the controllers. d is nil with --driver.
func (r *components) explainer(ctx context.Context, d *driver.Driver) (*explain.Explainer, error) {
	// The caches would wait for an API server that cannot be reached, without naming the cause.
	if err := r.api.clients.Core.Discovery().RESTClient().Get().AbsPath("/api").Do(ctx).Error(); err != nil {
		return nil, fmt.Errorf("ask the API server: %w", err)
	}
	node, err := r.nodeOwnership(ctx, d)
	if err != nil {
		return nil, err
	}
	if err := r.watchTopology(); err != nil {
		return nil, err
	}
	parts := r.sharedParts(ctx)
	if node != nil {
		node.Reader = parts.Reader
	}
	return &explain.Explainer{
		ClaimsBySource: r.informers.ClaimsBySource, Segments: r.knownSegments,
		SecretExists: func(ctx context.Context, namespace, name string) error {
			_, err := r.api.clients.Metadata.Resource(corev1.SchemeGroupVersion.WithResource("secrets")).Namespace(namespace).Get(ctx, name, metav1.GetOptions{})
			return err
		},
		Reader: parts.Reader, Ownership: node, Operations: r.operationsConfig(), RetryStart: parts.RetryStart, RetryMax: parts.RetryMax,
	}, nil
}

// withoutDriver explains a claim whose driver is not connected because of cause.
func withoutDriver(ctx context.Context, clients *cluster.Clients, o *explainOptions, namespace string, cause error) (answer, error) {
	explainer := explain.Explainer{Reader: &lookup.Reader{Client: clients.Core}, RetryMax: o.Work.RetryMax}
	claim, err := explainer.WithoutDriver(ctx, namespace, o.claim, cause)
	if err != nil {
		return nil, err
	}
	report := explainReport{Driver: driver.Identity{Name: volume.Provisioner(claim.Claim)}, Node: o.nodeName(), Claim: claim}
	return report.json()
}

// knownSegments returns the topology segments of the driver's nodes, false in node deployment and without topology.
func (r *components) knownSegments() ([]map[string]string, bool) {
	if r.index == nil || !r.index.HasSynced() {
		return nil, false
	}
	var segments []map[string]string
	r.index.AddHandler(func(added, _ []topology.Segment) {
		for _, segment := range added {
			segments = append(segments, segment.Map())
		}
	})
	return segments, true
}

// nodeOwnership returns the ownership of this node, nil in central mode. Without a connection to the driver its topology is read from
// CSINode and Node.
func (r *components) nodeOwnership(ctx context.Context, d *driver.Driver) (*nodedeployment.Ownership, error) {
	if !r.options.Node.Enabled {
		return nil, nil //nolint:nilnil // central mode
	}
	if d != nil {
		return r.serveNode(ctx, d.Identity().Node, d)
	}
	index, err := segments.New(segments.Config{Driver: r.name, Client: r.api.clients.Core, Metadata: r.api.clients.Metadata})
	if err != nil {
		return nil, err
	}
	member, err := index.Live(ctx, r.options.nodeName())
	if err != nil {
		return nil, err
	}
	info, err := infoOf(r.options.nodeName(), member)
	if err != nil {
		return nil, err
	}
	return r.serveNode(ctx, info, nil)
}

// infoOf returns the NodeGetInfoResponse of the driver that the kubelet has stored in CSINode and Node.
func infoOf(node string, m topology.Member) (*csi.NodeGetInfoResponse, error) {
	if len(m.Keys) == 0 && m.Registered {
		return &csi.NodeGetInfoResponse{}, nil
	}
	segment, err := m.Select(node)
	if err != nil {
		return nil, fmt.Errorf("read the topology of node %q from CSINode and Node: %w", node, err)
	}
	return &csi.NodeGetInfoResponse{AccessibleTopology: &csi.Topology{Segments: segment.Map()}}, nil
}

// awaitCaches returns when the caches are synced, or with an error if the caller may not read an object.
func (r *components) awaitCaches(ctx context.Context) error {
	for !r.informers.Synced() {
		if err := r.informers.Refused(); err != nil {
			return fmt.Errorf("insufficient permissions: %w; bind the ClusterRole of explain-rights.yaml to this user", err)
		}
		select {
		case <-time.After(cachePoll):
		case <-ctx.Done():
			return r.informers.WaitForSync(ctx) // names the missing caches
		}
	}
	return nil
}
