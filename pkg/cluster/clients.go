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
	"k8s.io/client-go/util/flowcontrol"
	gatewayclient "sigs.k8s.io/gateway-api/pkg/client/clientset/versioned/typed/apis/v1beta1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/readbatch"
)

// ClientConfig configures the sidecar's clients for the API server. Limits that are zero get a default.
type ClientConfig struct {
	// Version is the version of this program, for the user agent. It may be empty.
	Version string
	// Provisioning limits each of the clients Core, BeforeSave, Metadata, Snapshot and Gateway
	// (--kube-api-qps and --kube-api-burst). The limits of Deletion and Operations are derived from
	// it. It defaults to FleetLimits.Provisioning.
	Provisioning Limits
	// Capacity limits the Capacity client (--kube-api-capacity-qps and --kube-api-capacity-burst). It
	// defaults to FleetLimits.Capacity.
	Capacity Limits
	// Events limits the Events client. It defaults to Provisioning, raised if necessary to a rate
	// of 20 QPS and a burst of 100.
	Events Limits
	// OperationsConnection gives the Operations client its own connection. In a burst, the writes of
	// Leases and PersistentVolumes together exceed the HTTP/2 streams of one connection, and each
	// further request would dial a new one.
	OperationsConnection bool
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
	// BeforeSave reads a PVC before it gets storage that may have older files. With Core, those reads
	// would halve the rate of such volumes, and with Deletion, they would wait behind failing deletions.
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
	// Gateway is for ReferenceGrants.
	Gateway gatewayclient.GatewayV1beta1Interface

	// SharesElectionPriority is true for a service account in kube-system. API Priority and Fairness
	// puts such an account's gets, creates and updates of any Lease on the priority level of the
	// control plane's leader elections, where requests are queued instead of refused.
	SharesElectionPriority bool
}

// backgroundLimits are fixed. No flag changes them.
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
		return core
	}
	return Limits{QPS: writesPerRecord*core.QPS + renewals, Burst: writesPerRecord*core.Burst + renewals}
}

const contentTypeProtobuf = "application/vnd.kubernetes.protobuf"

// NewClients returns the clients. It sends no request and doesn't change cfg. If any limits are
// invalid, the error names all of them.
func NewClients(cfg *rest.Config, clients ClientConfig) (*Clients, error) {
	if cfg == nil {
		return nil, errors.New("no rest.Config")
	}
	clients = clients.withDefaults()
	if err := clients.validate(); err != nil {
		return nil, err
	}
	batcher := readbatch.New()
	serializer := newCodecs(batcher.Observe)
	direct, err := newHTTPClient(cfg, clients.Version, batcher)
	if err != nil {
		return nil, fmt.Errorf("HTTP client: %w", err)
	}
	clock := &serverclock.Clock{}
	direct = settingClock(direct, clock)
	leases := direct
	if clients.OperationsConnection {
		if leases, err = newHTTPClient(cfg, clients.Version, batcher); err != nil {
			return nil, fmt.Errorf("HTTP client for operations: %w", err)
		}
		fallback := &connectionFallback{main: direct.Transport}
		leases = intercept(leases, fallback.send)
	}

	// The clients share these connections, and differ in the middleware that decides which requests wait.
	var renewals renewalPriority
	shared := intercept(direct, renewals.yield)
	claims := claimPriority{batcher: batcher}
	writeLimited := func(connection *http.Client) *http.Client {
		client := intercept(connection, renewals.yield)
		client.Transport = limitWrites(client.Transport)
		return intercept(client, claims.send)
	}
	unlimited := Limits{QPS: -1}
	c := &Clients{SharesElectionPriority: isSystemAccount(cfg)}
	for _, client := range []struct {
		name   string
		into   *kubernetes.Interface
		limits Limits
		http   *http.Client
	}{
		{"core", &c.Core, clients.Provisioning, writeLimited(direct)},
		{"event", &c.Events, clients.Events, intercept(shared, claims.yield)},
		{"lease", &c.Lease, unlimited, intercept(direct, renewals.renew)},
		{"operations", &c.Operations, operationLimits(clients.Provisioning), writeLimited(leases)},
		{"deletion", &c.Deletion, deletionLimits(clients.Provisioning), shared},
		{"before-save", &c.BeforeSave, clients.Provisioning, shared},
		{"cache", &c.Caches, unlimited, shared},
		{"background", &c.Background, backgroundLimits, shared},
		{"capacity", &c.Capacity, clients.Capacity, shared},
	} {
		clientset, err := newClient(limited(cfg, client.limits, contentTypeProtobuf), client.http, serializer)
		if err != nil {
			return nil, fmt.Errorf("%s client: %w", client.name, err)
		}
		*client.into = serverclock.Client{Interface: clientset, Clock: clock}
	}
	if err := c.addJSONClients(cfg, clients.Provisioning, shared); err != nil {
		return nil, err
	}
	return c, nil
}

// addJSONClients sets the clients for metadata, and for custom resources, which are served only as JSON.
func (c *Clients) addJSONClients(cfg *rest.Config, limits Limits, shared *http.Client) (err error) {
	json := func() *rest.Config {
		return limited(cfg, limits, runtime.ContentTypeJSON)
	}
	if c.Metadata, err = metadata.NewForConfigAndClient(json(), shared); err != nil {
		return fmt.Errorf("metadata client: %w", err)
	}
	if c.Snapshot, err = snapclientset.NewForConfigAndClient(json(), shared); err != nil {
		return fmt.Errorf("snapshot client: %w", err)
	}
	polls := limited(cfg, snapshotPollLimits, runtime.ContentTypeJSON)
	if c.SnapshotPolls, err = snapclientset.NewForConfigAndClient(polls, shared); err != nil {
		return fmt.Errorf("snapshot poll client: %w", err)
	}
	if c.Gateway, err = gatewayclient.NewForConfigAndClient(json(), shared); err != nil {
		return fmt.Errorf("gateway client: %w", err)
	}
	return nil
}

// newHTTPClient returns an HTTP client with a connection of its own.
func newHTTPClient(cfg *rest.Config, version string, batcher *readbatch.Batcher) (*http.Client, error) {
	c := rest.CopyConfig(cfg)
	_, platform, _ := strings.Cut(rest.DefaultKubernetesUserAgent(), " (") // Audit rules match this ending.
	c.UserAgent = fmt.Sprintf("csi-provisioner/%s (%s", cmp.Or(version, "unknown"), platform)
	c.Wrap(func(next http.RoundTripper) http.RoundTripper { return &interceptor{next: next, send: adaptWatches} })
	if c.Dial == nil {
		// This is client-go's default dialer.
		c.Dial = (&net.Dialer{Timeout: 30 * time.Second, KeepAlive: 30 * time.Second}).DialContext
	}
	c.Dial = batcher.Dial(c.Dial)
	c.Wrap(batcher.Wrap)
	return rest.HTTPClientFor(c)
}

// settingClock returns a copy of the client whose responses set the clock.
func settingClock(client *http.Client, clock *serverclock.Clock) *http.Client {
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
		wrapLimits("provisioning client", c.Provisioning),
		wrapLimits("capacity client", c.Capacity),
		wrapLimits("event client", c.Events),
	)
}

func wrapLimits(name string, l Limits) error {
	if err := l.Validate(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

func (c ClientConfig) withDefaults() ClientConfig {
	orDefault := func(l *Limits, limits Limits) {
		if *l == (Limits{}) {
			*l = limits
		}
		if l.QPS == 0 {
			l.QPS = 5
		}
	}
	orDefault(&c.Provisioning, FleetLimits.Provisioning)
	orDefault(&c.Capacity, FleetLimits.Capacity)
	if c.Events == (Limits{}) && c.Provisioning.QPS < 0 {
		c.Events = Limits{QPS: -1}
	}
	orDefault(&c.Events, Limits{QPS: max(c.Provisioning.QPS, 20), Burst: max(c.Provisioning.Burst, 100)})
	return c
}

// limited returns a copy of cfg with the content type, and one rate limiter for a whole clientset.
func limited(cfg *rest.Config, limits Limits, contentType string) *rest.Config {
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
