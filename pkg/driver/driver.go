package driver

import (
	"context"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// Config configures the connection.
type Config struct {
	// Address is the socket (--csi-address): an absolute path, or unix:// and an absolute path. Required.
	Address string
	// Timeout is the timeout of calls (--timeout). Required.
	Timeout time.Duration
	// Timeouts replace Timeout for some calls.
	Timeouts Timeouts
	// AwayLimit is how long Supervise waits for a lost driver. Zero means no limit.
	AwayLimit time.Duration
	// MayGiveUp is called after each AwayLimit without the driver. If it returns false, Supervise continues to wait. It must not
	// block. Nil means true.
	MayGiveUp func() bool
	// Migrated reports whether the driver serves the migrated volumes of an in-tree plugin. It is then probed a second time, and
	// the metrics of calls have the label "migrated". Nil means false.
	Migrated func(driverName string) bool
	// Node is set in node deployment: the identity of the driver then includes the topology of its node (NodeGetInfo).
	Node bool
	// Metrics records the calls. Nil means none.
	Metrics *Metrics
	// MayCall is called immediately before each CreateVolume, DeleteVolume and GetCapacity. If it returns an error, the call is not
	// sent. It must not block. Nil means that all calls are allowed.
	MayCall func() error
	// AwaitCall blocks while MayCall would refuse a call that may be allowed soon. It returns an error if the call will
	// not be allowed, or if ctx ends. Nil means that refused calls return at once.
	AwaitCall func(ctx context.Context) error
	// Intercept is an interceptor for all calls. It gets their errors without secrets. Nil means none.
	Intercept grpc.UnaryClientInterceptor

	// dial connects to the socket. Only tests set it.
	dial func(ctx context.Context, path string) (net.Conn, error)
}

// Timeouts are the timeouts of some calls. Zero means Config.Timeout.
type Timeouts struct {
	// Create is for CreateVolume without a content source (--create-timeout), Restore for a snapshot as the source
	// (--restore-timeout), Clone for a volume (--clone-timeout).
	Create, Restore, Clone time.Duration
	// Delete is for DeleteVolume (--delete-timeout).
	Delete time.Duration
}

// Driver is the connection to the CSI driver. Its methods may be called concurrently, except Supervise and Close.
type Driver struct {
	cfg      Config
	path     string
	identity Identity

	mu   sync.Mutex // guards the fields below
	link *link      // the last connection, which may be lost
	// back is closed when a lost driver is connected again. It is nil while the driver is connected.
	back chan struct{}
	wait *waitReporter // of the last loss
	// onReconnect has the functions that OnReconnect has registered.
	onReconnect []func()
}

// Identity returns the identity of the driver, which never changes.
func (d *Driver) Identity() Identity { return d.identity }

// Close closes the connection when no call is in flight. Supervise must have returned.
func (d *Driver) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.link.retire()
}
