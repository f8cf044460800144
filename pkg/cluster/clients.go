package cluster

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	snapclientset "github.com/kubernetes-csi/external-snapshotter/client/v8/clientset/versioned"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/transport"
	"k8s.io/client-go/util/flowcontrol"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/readbatch"
)

// ClientConfig configures the sidecar's clients for the API server. Limits that are zero get a default.
type ClientConfig struct {
	// Version is the version of this program, for the user agent. It may be empty.
	Version string
	// Provisioning limits each of the clients Core, BeforeSave, Metadata, Snapshot and Grants
	// (--kube-api-qps and --kube-api-burst). The limits of Deletion and Operations are derived from
	// it. It defaults to FleetLimits.Provisioning.
	Provisioning Limits
	// Capacity limits the Capacity client (--kube-api-capacity-qps and --kube-api-capacity-burst). It
	// defaults to FleetLimits.Capacity.
	Capacity Limits
	// Events limits the Events client. It defaults to Provisioning, raised if necessary to a rate
	// of 20 QPS and a burst of 100.
	Events Limits
	// OperationsConnection gives the Operations client its own connection. Without it, the writes of
	// Leases and PersistentVolumes in a burst exceed the HTTP/2 streams of one connection, and each
	// further request dials a new connection.
	OperationsConnection bool
	// Pings detect a connection that has gone silent. They don't apply to a rest.Config that has its
	// own Transport.
	Pings Pings
	// HeapLimit is the value of GOMEMLIMIT, or zero. Under a small one, the connections get small buffers.
	HeapLimit int64
	// NoStreamingLists is copied to Clients.NoStreamingLists.
	NoStreamingLists bool
	// AroundLogin, if set, wraps the transport outside client-go's authentication, whereas the
	// wrappers of a rest.Config see a request only after a credential plugin has run.
	AroundLogin transport.WrapperFunc
}

// Clients has a client for each purpose, with its own rate limiter. They are safe for concurrent use.
type Clients struct {
	// Core reads built-in resources, and writes claims and PersistentVolumes.
	Core kubernetes.Interface
	// Events only writes events.
	Events kubernetes.Interface
	// Lease is for leader election. It has no rate limit, and the other clients pause while its
	// updates are held up.
	Lease kubernetes.Interface
	// Operations is for the Leases that record CreateVolume calls for recovery after a crash.
	Operations kubernetes.Interface
	// Deletion is for the reads that confirm a deletion.
	Deletion kubernetes.Interface
	// BeforeSave rereads a PVC before its PV is saved, mainly if the volume may contain older files.
	// On Core, these reads would halve the rate at which those volumes are provisioned. On Deletion,
	// they would wait behind failing deletions. For a clone or restore into reused storage, this
	// client also reads the PVC before each call.
	BeforeSave kubernetes.Interface
	// Caches lists and watches. It needs no rate limit, because a cache sends one request at a time,
	// and backs off after errors.
	Caches kubernetes.Interface
	// Background is for requests that must not delay provisioning: finalizers of existing PVs, the
	// cleanup after lost nodes, and access reviews. Its limits are backgroundLimits.
	Background kubernetes.Interface
	// Capacity is for CSIStorageCapacity objects.
	Capacity kubernetes.Interface
	// Metadata reads the metadata of Nodes and of the owners of this pod.
	Metadata metadata.Interface
	// Snapshot is for VolumeSnapshots and VolumeSnapshotContents.
	Snapshot snapclientset.Interface
	// SnapshotPolls reads the snapshots that claims wait for. Its limits are snapshotPollLimits.
	SnapshotPolls snapclientset.Interface
	// Grants is for ReferenceGrants.
	Grants GrantsClient

	// Clock is the API server's clock. The responses to these clients set it.
	Clock *ServerClock

	// SharesElectionPriority is true for a service account in kube-system. When that account gets,
	// creates or updates any Lease, API Priority and Fairness uses the priority level of the control
	// plane's leader elections, where requests are queued instead of refused.
	SharesElectionPriority bool
	// NoStreamingLists means that caches must not send streaming lists through these clients, for
	// example because a proxy never ends them (KUBE_FEATURE_WatchListClient=false).
	NoStreamingLists bool
}

// backgroundLimits are fixed, so no flag changes them.
var backgroundLimits = Limits{QPS: 5, Burst: 10}

// snapshotPollLimits are fixed too.
var snapshotPollLimits = Limits{QPS: 10, Burst: 10}

// deletionLimits allows two reads, of a PV and its claim, for each write of the core client.
func deletionLimits(core Limits) Limits {
	return Limits{QPS: 2 * core.QPS, Burst: 2 * core.Burst}
}

// operationLimits allows the writes of one Lease for each PersistentVolume that the core client can
// create, in addition to the renewals of all Leases.
func operationLimits(core Limits) Limits {
	const (
		writesPerRecord = 3   // A Lease is created, cleared and deleted.
		renewals        = 100 // Package operations sends at most this many per second.
	)
	if core.QPS < 0 {
		return core // A negative rate means no limit.
	}
	return Limits{QPS: writesPerRecord*core.QPS + renewals, Burst: writesPerRecord*core.Burst + renewals}
}

const contentTypeProtobuf = "application/vnd.kubernetes.protobuf"

// NewClients returns the clients. It sends no request and doesn't change cfg. If any limits are
// invalid, the error names all of them.
func NewClients(cfg *rest.Config, settings ClientConfig) (*Clients, error) {
	if cfg == nil {
		return nil, errors.New("no rest.Config")
	}
	settings = settings.withDefaults()
	if err := settings.validate(); err != nil {
		return nil, err
	}
	batcher := readbatch.New()
	serializer := newCodecs(batcher.Observe)
	mainConn, err := newHTTPClient(cfg, settings, batcher)
	if err != nil {
		return nil, fmt.Errorf("HTTP client: %w", err)
	}
	clock := &ServerClock{}
	mainConn = withServerClock(mainConn, clock)
	operationsConn := mainConn
	if settings.OperationsConnection {
		if operationsConn, err = newHTTPClient(cfg, settings, batcher); err != nil {
			return nil, fmt.Errorf("HTTP client for operations: %w", err)
		}
		fallback := &connectionFallback{main: mainConn.Transport}
		operationsConn = intercept(operationsConn, fallback.send)
	}

	// The clients share these connections, and differ in the middleware that decides which requests
	// wait (see priority.go). A late renewal of the leader Lease can pause all other requests, and
	// events wait during a burst of writes for claims.
	var leaderLease renewalPriority
	yielding := intercept(mainConn, leaderLease.yield)
	claimWrites := claimPriority{batcher: batcher}
	writeLimited := func(connection *http.Client) *http.Client {
		client := intercept(connection, leaderLease.yield)
		client.Transport = limitWrites(client.Transport)
		return intercept(client, claimWrites.send)
	}
	unlimited := Limits{QPS: -1}
	c := &Clients{Clock: clock, SharesElectionPriority: isSystemAccount(cfg), NoStreamingLists: settings.NoStreamingLists}
	for _, client := range []struct {
		name   string
		into   *kubernetes.Interface
		limits Limits
		http   *http.Client
	}{
		{"core", &c.Core, settings.Provisioning, writeLimited(mainConn)},
		{"event", &c.Events, settings.Events, intercept(yielding, claimWrites.yield)},
		{"lease", &c.Lease, unlimited, intercept(mainConn, leaderLease.renew)},
		{"operations", &c.Operations, operationLimits(settings.Provisioning), writeLimited(operationsConn)},
		{"deletion", &c.Deletion, deletionLimits(settings.Provisioning), yielding},
		{"before-save", &c.BeforeSave, settings.Provisioning, yielding},
		{"cache", &c.Caches, unlimited, yielding},
		{"background", &c.Background, backgroundLimits, yielding},
		{"capacity", &c.Capacity, settings.Capacity, yielding},
	} {
		clientset, err := newClient(limitedConfig(cfg, client.limits, contentTypeProtobuf), client.http, serializer)
		if err != nil {
			return nil, fmt.Errorf("%s client: %w", client.name, err)
		}
		*client.into = clientset
	}
	if err := c.addJSONClients(cfg, settings.Provisioning, yielding); err != nil {
		return nil, err
	}
	return c, nil
}

// addJSONClients sets the clients for metadata, and for custom resources, which are served only as JSON.
func (c *Clients) addJSONClients(cfg *rest.Config, limits Limits, yielding *http.Client) (err error) {
	jsonConfig := func() *rest.Config {
		return limitedConfig(cfg, limits, runtime.ContentTypeJSON)
	}
	if c.Metadata, err = metadata.NewForConfigAndClient(jsonConfig(), yielding); err != nil {
		return fmt.Errorf("metadata client: %w", err)
	}
	if c.Snapshot, err = snapclientset.NewForConfigAndClient(jsonConfig(), yielding); err != nil {
		return fmt.Errorf("snapshot client: %w", err)
	}
	polls := limitedConfig(cfg, snapshotPollLimits, runtime.ContentTypeJSON)
	if c.SnapshotPolls, err = snapclientset.NewForConfigAndClient(polls, yielding); err != nil {
		return fmt.Errorf("snapshot poll client: %w", err)
	}
	if c.Grants, err = newGrantsClient(jsonConfig(), yielding); err != nil {
		return fmt.Errorf("ReferenceGrant client: %w", err)
	}
	return nil
}

// newHTTPClient returns an HTTP client with a connection of its own.
func newHTTPClient(cfg *rest.Config, settings ClientConfig, batcher *readbatch.Batcher) (*http.Client, error) {
	c := rest.CopyConfig(cfg)
	_, platform, _ := strings.Cut(rest.DefaultKubernetesUserAgent(), " (") // Audit rules match this suffix.
	c.UserAgent = fmt.Sprintf("csi-provisioner/%s (%s", cmp.Or(settings.Version, "unknown"), platform)
	if c.Transport == nil {
		// This wrapper must be the innermost, because another one can hide the transport. The transport
		// isn't shared with other clients in this process, because it gets a dialer of its own below.
		c.WrapTransport = transport.Wrappers(settings.configureHTTP2, c.WrapTransport)
	}
	c.Wrap(func(next http.RoundTripper) http.RoundTripper { return &interceptor{next: next, send: adaptWatches} })
	if c.Dial == nil {
		// This is client-go's default dialer.
		c.Dial = (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext
	}
	c.Dial = batcher.Dial(c.Dial)
	c.Wrap(batcher.Wrap)
	client, err := rest.HTTPClientFor(c)
	if err == nil && settings.AroundLogin != nil {
		client.Transport = settings.AroundLogin(client.Transport)
	}
	return client, err
}

// withServerClock returns a copy of the client whose responses set the clock.
func withServerClock(client *http.Client, clock *ServerClock) *http.Client {
	return intercept(client, func(next http.RoundTripper, r *http.Request) (*http.Response, error) {
		response, err := next.RoundTrip(r)
		if err == nil {
			clock.Observe(response)
		}
		return response, err
	})
}

// intercept returns a copy of the client whose requests pass through send.
func intercept(client *http.Client, send func(http.RoundTripper, *http.Request) (*http.Response, error)) *http.Client {
	intercepted := *client
	intercepted.Transport = &interceptor{next: client.Transport, send: send}
	return &intercepted
}

type interceptor struct {
	next http.RoundTripper
	send func(next http.RoundTripper, r *http.Request) (*http.Response, error)
}

// RoundTrip implements http.RoundTripper.
func (i *interceptor) RoundTrip(r *http.Request) (*http.Response, error) { return i.send(i.next, r) }

// WrappedRoundTripper implements net.RoundTripperWrapper of apimachinery.
func (i *interceptor) WrappedRoundTripper() http.RoundTripper { return i.next }

func (c ClientConfig) validate() error {
	return errors.Join(
		validateLimits("provisioning client", c.Provisioning),
		validateLimits("capacity client", c.Capacity),
		validateLimits("event client", c.Events),
	)
}

func validateLimits(name string, l Limits) error {
	if err := l.Validate(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func (c ClientConfig) withDefaults() ClientConfig {
	orDefault := func(l *Limits, defaults Limits) {
		if *l == (Limits{}) {
			*l = defaults
		}
		if l.QPS == 0 {
			l.QPS = 5 // This is client-go's default.
		}
	}
	orDefault(&c.Provisioning, FleetLimits.Provisioning)
	orDefault(&c.Capacity, FleetLimits.Capacity)

	if c.Events == (Limits{}) && c.Provisioning.QPS < 0 {
		c.Events = Limits{QPS: -1} // Provisioning has no limit, so its events have none either.
	}
	orDefault(&c.Events, Limits{QPS: max(c.Provisioning.QPS, 20), Burst: max(c.Provisioning.Burst, 100)})
	return c
}

// limitedConfig returns a copy of cfg with the content type, and one rate limiter for a whole clientset.
func limitedConfig(cfg *rest.Config, limits Limits, contentType string) *rest.Config {
	c := rest.CopyConfig(cfg)
	c.QPS = limits.QPS
	c.Burst = limits.Burst
	if limits.QPS >= 0 {
		c.RateLimiter = flowcontrol.NewTokenBucketRateLimiter(limits.QPS, limits.Burst)
	}
	c.ContentType = contentType
	if contentType == contentTypeProtobuf {
		c.AcceptContentTypes = contentTypeProtobuf + "," + runtime.ContentTypeJSON
	}
	return c
}
