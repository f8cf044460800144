package driver

import (
	"context"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// Config configures the connection to the CSI driver. Only Address and Timeout are required.
type Config struct {
	// Address is the driver's socket (--csi-address), as an absolute path with or without unix://.
	Address string
	// Timeout is the default timeout of a call (--timeout).
	Timeout time.Duration
	// Timeouts replace Timeout for some calls.
	Timeouts Timeouts

	// AwayLimit is how long Supervise waits for a disconnected driver. Zero means no limit.
	AwayLimit time.Duration
	// MayGiveUp is called each time that AwayLimit elapses without the driver. If it returns false,
	// Supervise continues to wait. It must not block. If it is nil, Supervise gives up.
	MayGiveUp func() bool

	// Migrated reports whether the driver serves the migrated volumes of an in-tree plugin. Such a
	// driver is probed a second time, and the metrics of its calls have the label "migrated".
	Migrated func(driverName string) bool
	// Node is set if the sidecar runs on each node (--node-deployment). The driver's identity then
	// includes the topology that NodeGetInfo returns.
	Node bool
	// Metrics records the duration and the result of the calls.
	Metrics *Metrics

	// MayCall is called immediately before each CreateVolume, DeleteVolume and GetCapacity. If it
	// returns an error, the call is not sent. With leader election, it checks that this process
	// still holds the Lease. It must not block. If it is nil, all calls are allowed.
	MayCall func() error
	// AwaitCall blocks while MayCall refuses calls only temporarily, as when the renewal of the Lease
	// is late. It returns an error if the refusal is final, or if ctx ends. If AwaitCall is nil, a
	// refused call returns at once.
	AwaitCall func(ctx context.Context) error
	// Intercept wraps all calls. The errors that it sees have had their secrets removed.
	Intercept grpc.UnaryClientInterceptor

	// dial connects to the socket. Only tests set it.
	dial func(ctx context.Context, path string) (net.Conn, error)
}

// Timeouts are the timeouts of particular calls. A zero value stands for Config.Timeout.
type Timeouts struct {
	// Create is for CreateVolume without a content source (--create-timeout).
	Create time.Duration
	// Restore is for CreateVolume from a snapshot (--restore-timeout).
	Restore time.Duration
	// Clone is for CreateVolume from another volume (--clone-timeout).
	Clone time.Duration
	// Delete is for DeleteVolume (--delete-timeout).
	Delete time.Duration
}

// Driver is the connection to the CSI driver. All methods but Supervise and Close may run concurrently.
type Driver struct {
	cfg      Config
	path     string
	identity Identity

	mu sync.Mutex // guards the fields below
	// link is the latest gRPC connection, which may have been lost.
	link *link
	// reconnected is closed when a lost driver is back. It is nil while the driver is connected.
	reconnected chan struct{}
	// reporter knows when the driver was last lost, and why reconnecting has failed since then.
	reporter *waitReporter
	// onReconnect has the functions that OnReconnect has registered.
	onReconnect []func()
}

// Identity returns the identity of the driver, which never changes.
func (d *Driver) Identity() Identity { return d.identity }

// Close closes the connection as soon as no call is in flight. Supervise must have returned.
func (d *Driver) Close() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.link.retire()
}
