package memdriver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
)

// Driver is the driver with its volumes and recorded calls. Its methods are safe for concurrent use, except that Start,
// Stop and Restart must not be called concurrently.
type Driver struct {
	mu      sync.Mutex
	cfg     Config
	store   store
	rules   []*active
	calls   []Call
	history history
	seq     int              // of the last call
	running map[string][]int // calls in flight by key
	busy    map[string]int   // call that works on a name, even if its caller has given up
	changed chan struct{}    // closed and replaced after each change

	observing sync.Mutex // held while Observe is called

	registered bool  // kubelet has registered the driver
	refusal    error // error from kubelet

	server   *grpc.Server
	registry *grpc.Server       // nil without Config.Registration
	stopping context.CancelFunc // cancels life
	life     context.Context    //nolint:containedctx // ends with Stop
	workers  sync.WaitGroup
}

// New validates cfg and returns a driver. Start starts it.
func New(cfg Config) (*Driver, error) {
	cfg, err := cfg.complete()
	if err != nil {
		return nil, err
	}
	store, err := load(cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("memdriver: %w", err)
	}
	return &Driver{
		cfg:     cfg,
		store:   store,
		history: history{refused: map[string]int{}},
		running: map[string][]int{},
		busy:    map[string]int{},
		changed: make(chan struct{}),
	}, nil
}

// Start starts serving. When it returns, clients can connect. It replaces an existing socket file.
func (d *Driver) Start() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.server != nil {
		return errors.New("memdriver: already started")
	}
	if err := os.Remove(d.cfg.Socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("memdriver: remove old socket: %w", err)
	}
	listener, err := net.Listen("unix", d.cfg.Socket)
	if err != nil {
		return fmt.Errorf("memdriver: %w", err)
	}
	if d.registry, err = d.startRegistrar(); err != nil {
		return errors.Join(err, listener.Close())
	}
	//nolint:gosec // Stop calls it
	d.life, d.stopping = context.WithCancel(context.Background())
	d.server = grpc.NewServer(grpc.UnaryInterceptor(d.intercept), grpc.WaitForHandlers(true))
	csi.RegisterIdentityServer(d.server, &identity{d: d})
	d.server.RegisterService(d.controllerService(), &controller{d: d})
	if !d.cfg.Habits.ControllerOnly {
		csi.RegisterNodeServer(d.server, &node{d: d})
	}
	server := d.server
	d.workers.Go(func() { _ = server.Serve(listener) })
	return nil
}

// Stop stops the driver abruptly, as a kill would: connections break, and calls that have not started their work never
// do it. Stop returns when no call is in flight. Volumes, snapshots, rules and recorded calls are kept.
func (d *Driver) Stop() {
	d.mu.Lock()
	server, registry, stopping := d.server, d.registry, d.stopping
	d.server, d.registry = nil, nil
	d.mu.Unlock()
	if server == nil {
		return
	}
	stopping()
	if registry != nil {
		registry.Stop()
	}
	server.Stop()
	d.workers.Wait()
}

// Restart calls Stop and Start. Nothing is lost.
func (d *Driver) Restart() error {
	d.Stop()
	return d.Start()
}

// Forget removes all volumes and snapshots, but not their content below Config.Dir. IDs are not reused. Recorded calls
// are kept.
func (d *Driver) Forget() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.store = newStore(d.store.made)
	d.notify()
}

// Change changes the configuration for the following calls. A new Socket is used by the next Start. Clients may have
// cached the name and the capabilities.
func (d *Driver) Change(edit func(*Config)) {
	d.mu.Lock()
	defer d.mu.Unlock()
	edit(&d.cfg)
	d.notify()
}

// Add adds rules, which have priority over existing rules. remove removes them, but doesn't affect calls that already
// follow them.
func (d *Driver) Add(rules ...Rule) (remove func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	added := make([]*active, 0, len(rules))
	for _, rule := range rules {
		added = append(added, &active{Rule: rule, left: rule.Times})
	}
	d.rules = append(slices.Clone(added), d.rules...)
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.rules = slices.DeleteFunc(d.rules, func(rule *active) bool { return slices.Contains(added, rule) })
	}
}

// ClearRules removes all rules.
func (d *Driver) ClearRules() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rules = nil
}

// Name returns the plugin name.
func (d *Driver) Name() string { return d.config().Name }

// Socket returns the path of the socket.
func (d *Driver) Socket() string { return d.config().Socket }

func (d *Driver) config() Config {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.cfg
}

// Volumes returns all volumes, sorted by ID.
func (d *Driver) Volumes() []Volume {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.store.listVolumes()
}

// Snapshots returns all snapshots, sorted by ID.
func (d *Driver) Snapshots() []SnapshotOf {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.store.listSnapshots()
}

// AddSnapshot adds a snapshot without content or size, as if it had been taken earlier.
func (d *Driver) AddSnapshot(id string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.store.snapshots[id] = &SnapshotOf{ID: id, Name: id}
	d.notify()
}

// Calls returns the recorded calls of these methods, or of all methods if none is given, in the order in which they
// started.
func (d *Driver) Calls(methods ...string) []Call {
	d.mu.Lock()
	defer d.mu.Unlock()
	list := []Call{}
	for _, call := range d.calls {
		if len(methods) == 0 || slices.Contains(methods, call.Method) {
			list = append(list, call)
		}
	}
	return list
}

// AtWork reports whether the driver works on a volume or snapshot, which it may do long after the call has ended.
func (d *Driver) AtWork() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.busy) > 0
}

// ForgetCalls deletes the records of calls that have ended.
func (d *Driver) ForgetCalls() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.calls = slices.DeleteFunc(d.calls, Call.Ended)
}

// WaitFor waits until reached returns true. It calls reached after each change of calls, volumes or snapshots. It
// returns an error only if ctx ends. reached may call methods of the Driver that return state.
func (d *Driver) WaitFor(ctx context.Context, reached func() bool) error {
	for {
		d.mu.Lock()
		changed := d.changed
		d.mu.Unlock()
		if reached() {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("memdriver: wait: %w", context.Cause(ctx))
		}
	}
}

// WaitStarted waits until n calls of the method have started, and returns all calls of the method.
func (d *Driver) WaitStarted(ctx context.Context, method string, n int) ([]Call, error) {
	var calls []Call
	err := d.WaitFor(ctx, func() bool {
		calls = d.Calls(method)
		return len(calls) >= n
	})
	if err != nil {
		return calls, fmt.Errorf("%d of %d calls of %s have begun: %w", len(calls), n, method, err)
	}
	return calls, nil
}

// WaitEnded waits until n calls of the method have ended, and returns those that have ended.
func (d *Driver) WaitEnded(ctx context.Context, method string, n int) ([]Call, error) {
	var calls []Call
	err := d.WaitFor(ctx, func() bool {
		calls = slices.DeleteFunc(d.Calls(method), func(call Call) bool { return !call.Ended() })
		return len(calls) >= n
	})
	if err != nil {
		return calls, fmt.Errorf("%d of %d calls of %s have ended: %w", len(calls), n, method, err)
	}
	return calls, nil
}

// WaitVolumes waits until exactly n volumes exist.
func (d *Driver) WaitVolumes(ctx context.Context, n int) error {
	if err := d.WaitFor(ctx, func() bool { return len(d.Volumes()) == n }); err != nil {
		return fmt.Errorf("%d volumes, want %d: %w", len(d.Volumes()), n, err)
	}
	return nil
}

// notify wakes all waiting goroutines. The lock is held.
func (d *Driver) notify() {
	close(d.changed)
	d.changed = make(chan struct{})
}

// TB is the part of testing.TB that Serve needs.
type TB interface {
	Helper()
	Cleanup(func())
	Fatalf(format string, args ...any)
}

// Serve starts a driver for a test on a temporary socket and stops it when the test ends.
func Serve(t TB, cfg Config) *Driver {
	t.Helper()
	if cfg.Socket == "" {
		// The path of the test's temporary directory may be too long for a socket.
		dir, err := os.MkdirTemp("", "memdriver")
		if err != nil {
			t.Fatalf("socket directory: %v", err)
		}
		t.Cleanup(func() { _ = os.RemoveAll(dir) })
		cfg.Socket = dir + "/csi.sock"
	}
	d, err := New(cfg)
	if err != nil {
		t.Fatalf("%v", err)
	}
	if err := d.Start(); err != nil {
		t.Fatalf("%v", err)
	}
	t.Cleanup(d.Stop)
	return d
}
