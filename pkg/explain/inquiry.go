package explain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/driver"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/caches"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/nodedeployment"
	"github.com/csi-sidecars/external-provisioner/pkg/segments"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
)

// cachePoll is the interval at which the caches are checked for being synced.
const cachePoll = 20 * time.Millisecond

// inquiry is one run of the command explain.
type inquiry struct {
	*command
	api   *cluster.Clients
	clock *serverclock.Clock
	// identity is from the driver's socket or from --capabilities; nil without both.
	identity *driver.Identity
	// connection is nil without a socket. driverErr is why a socket does not answer.
	connection *driver.Driver
	driverErr  error
	// inventory is read when a driver has no leader; nil before.
	inventory *locate.Inventory
	// sidecars has the results of sidecarOf, by driver.
	sidecars map[string]foundSidecar
	listed
	followed *follow.Reader
	// claims is set only for --all-namespaces.
	claims waits.Claims
}

// Answer implements query.Command.
func (o *command) Answer(ctx context.Context) (_ query.Answer, err error) {
	caller := o.Options // its rate limits apply, not those of the sidecar
	o.AdoptProcess()
	if o.namespace == "" && o.claim != "" {
		if o.namespace, err = cluster.Namespace(ctx, o.Address()); err != nil {
			return nil, err
		}
	}
	q := &inquiry{command: o, sidecars: map[string]foundSidecar{}}
	if q.api, err = query.ReadOnlyClients(ctx, caller); err != nil {
		return nil, err
	}
	q.clock = serverclock.Of(q.api.Caches)
	q.followed = follow.New(ctx, q.api.Caches, o.namespace)
	if err := q.askDriver(ctx); err != nil {
		return nil, err
	}
	if q.connection != nil {
		defer q.connection.Close()
	}
	if o.all {
		return q.explainAll(ctx)
	}
	if o.app.Name != "" {
		return q.explainApplication(ctx)
	}
	return q.explainNamed(ctx)
}

// explainNamed is explainOne, with the answers for a user who lacks permissions and for a missing PVC.
func (q *inquiry) explainNamed(ctx context.Context) (query.Answer, error) {
	answer, err := q.explainOne(ctx)
	if apierrors.IsForbidden(err) && q.claim != "" && q.identity == nil && !q.BesideSidecar {
		return q.explainLimited(ctx, err)
	}
	if errors.Is(err, ErrNoObject) && q.claim != "" {
		if otherWorkload.MatchString(q.namespace) {
			err = fmt.Errorf("%w\nIf you mean a workload, %s", err, nameAPod)
		}
		return nil, q.withEarlier(ctx, err)
	}
	return answer, err
}

// askDriver gets the identity of the driver where that is possible.
func (q *inquiry) askDriver(ctx context.Context) error {
	if !q.Own.Changed("capabilities") && (q.Driver != "" || !q.HasSocket()) {
		return nil
	}
	identity, connection, err := q.ConnectDriver(ctx)
	switch {
	case err == nil:
		q.Driver, q.identity, q.connection = identity.Name, &identity, connection
	case q.all, ctx.Err() != nil: // nothing tells which claims are those of this driver
		return err
	default:
		q.driverErr = err
		q.Node.Enabled = false // only the driver knows the topology of its node
	}
	return nil
}

// explainOne explains the named claim or PersistentVolume.
func (q *inquiry) explainOne(ctx context.Context) (query.Answer, error) {
	name, err := q.driverOfObject(ctx)
	if err != nil {
		return nil, err
	}
	s, err := q.open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer s.close()
	namespace := q.namespace
	if q.pv != "" {
		namespace = ""
	}
	report, err := q.explain(ctx, s, namespace, cmp.Or(q.pv, q.claim))
	if err != nil {
		return nil, err
	}
	return report, nil
}

// driverView explains the objects of one driver until it is closed.
type driverView struct {
	explainer *Explainer
	report    reportJSON // with the fields that all objects share
	close     func()
}

// explain explains a claim or, without a namespace, a PersistentVolume.
func (q *inquiry) explain(ctx context.Context, v *driverView, namespace, name string) (reportJSON, error) {
	if namespace == "" {
		e, err := v.explainer.PersistentVolume(ctx, name)
		if err != nil {
			return reportJSON{}, err
		}
		q.tellRepair(ctx, &e.Explanation, e.PV)
		return v.report.withVolume(e)
	}
	if err := q.list(ctx); err != nil {
		return reportJSON{}, err
	}
	e, err := v.explainer.Claim(ctx, namespace, name)
	if err != nil {
		return reportJSON{}, err
	}
	q.complete(ctx, v.explainer, e)
	return v.report.withClaim(e)
}

// open finds the sidecar of a driver and fills the caches as the sidecar does.
func (q *inquiry) open(ctx context.Context, name string) (*driverView, error) {
	surroundings, opts := q.sidecarOf(ctx, name)
	publishesCapacity := opts.Capacity.Enabled
	opts.Capacity.Enabled = false // It would need further caches.
	identity := q.identity
	view := &driverView{report: newReport(ptr.Deref(identity, driver.Identity{Name: name}), opts.NodeName())}
	if identity == nil {
		assumed, err := q.assumeIdentity(ctx, name)
		if err != nil {
			return nil, err
		}
		identity = &assumed
		surroundings.Assumed = append(surroundings.Assumed, "a driver with the necessary capabilities")
	}
	c, err := q.newCaches(ctx, opts, *identity)
	if err != nil {
		return nil, err
	}
	if view.explainer, err = q.newExplainer(opts, c); err != nil {
		return nil, err
	}
	view.explainer.Surroundings = surroundings
	view.explainer.publishesCapacity = publishesCapacity

	running, stop := context.WithCancel(ctx)
	var filling sync.WaitGroup
	filling.Go(func() { c.Run(running) })
	view.close = func() {
		stop()
		filling.Wait()
	}
	if err := awaitCaches(ctx, c.Informers); err != nil {
		view.close()
		return nil, err
	}
	return view, nil
}

// newCaches returns the caches of a sidecar with these options. Without a connection to the driver, the topology of its
// node is read from CSINode and Node.
func (q *inquiry) newCaches(ctx context.Context, o *options.Options, identity driver.Identity) (*caches.Caches, error) {
	// The caches would wait for an API server that cannot be reached, without naming the cause.
	if err := q.api.Core.Discovery().RESTClient().Get().AbsPath("/api").Do(ctx).Error(); err != nil {
		return nil, fmt.Errorf("contact the API server: %w", err)
	}
	if o.Node.Enabled && q.connection == nil {
		index, err := segments.New(segments.Config{Driver: identity.Name, Client: q.api.Core, Metadata: q.api.Metadata})
		if err != nil {
			return nil, err
		}
		member, err := index.Live(ctx, o.NodeName())
		if err != nil {
			return nil, err
		}
		if identity.Node, err = infoOf(o.NodeName(), member); err != nil {
			return nil, err
		}
	}
	return caches.New(ctx, o, q.api, identity)
}

// newExplainer returns an Explainer with the configuration of the controllers.
func (q *inquiry) newExplainer(o *options.Options, c *caches.Caches) (_ *Explainer, err error) {
	var ownership *nodedeployment.Ownership
	if o.Node.Enabled {
		var capacity nodedeployment.CapacityGetter
		if q.connection != nil {
			capacity = q.connection
		}
		if ownership, err = o.Ownership(c.Reader, capacity, nil); err != nil {
			return nil, err
		}
	}
	secrets := q.api.Metadata.Resource(corev1.SchemeGroupVersion.WithResource("secrets"))
	return &Explainer{
		Reader:         c.Reader,
		Ownership:      ownership,
		Operations:     o.OperationsConfig(q.api, c.Reader.Settings.Driver),
		RetryStart:     o.Work.RetryStart,
		RetryMax:       o.Work.RetryMax,
		ClaimsBySource: c.Informers.ClaimsBySource,
		Segments:       func() ([]map[string]string, bool) { return knownSegments(c.Topology) },
		SecretExists: func(ctx context.Context, namespace, name string) error {
			_, err := secrets.Namespace(namespace).Get(ctx, name, metav1.GetOptions{})
			return err
		},
		clock:                   q.clock,
		maxCreatesPerSource:     o.Work.MaxCreatesPerSource,
		callerDescribesDeletion: true,
		followed:                q.followed,
		listedClaims:            q.claims,
	}, nil
}

// knownSegments returns the topology segments of the driver's nodes, false in node deployment and without topology.
func knownSegments(index *segments.Index) ([]map[string]string, bool) {
	if index == nil || !index.HasSynced() {
		return nil, false
	}
	var segments []map[string]string
	index.AddHandler(func(added, _ []topology.Segment) {
		for _, segment := range added {
			segments = append(segments, segment.Map())
		}
	})
	return segments, true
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
func awaitCaches(ctx context.Context, informers *cluster.Informers) error {
	for !informers.Synced() {
		if err := informers.Refused(); err != nil {
			return fmt.Errorf("insufficient permissions: %w; bind the ClusterRole of explain-rights.yaml to this user", err)
		}
		select {
		case <-time.After(cachePoll):
		case <-ctx.Done():
			return informers.WaitForSync(ctx) // names the missing caches
		}
	}
	return nil
}
