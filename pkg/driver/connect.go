package driver

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/host"
)

// probeInterval is the interval of Probe calls while the driver is not ready.
const probeInterval = time.Second

// Connect waits until the CSI driver is ready or ctx ends, and reads its name and capabilities. It
// returns an error if cfg is invalid, if Probe fails with a permanent error, if the socket's mount was
// removed, or if another call fails. Call Supervise afterwards, and Close when all calls have ended.
func Connect(ctx context.Context, cfg Config) (*Driver, error) {
	path, err := socketPath(cfg.Address)
	if err != nil {
		return nil, err
	}
	if cfg.Timeout <= 0 {
		return nil, fmt.Errorf("timeout %s of CSI calls must be above zero", cfg.Timeout)
	}
	if cfg.dial == nil {
		cfg.dial = dialUnix
	}
	if cfg.Migrated == nil {
		cfg.Migrated = func(string) bool { return false }
	}

	d := &Driver{cfg: cfg, path: path}
	d.link, d.identity, err = d.establish(ctx, newWaitReporter(cfg.Address))
	if err != nil {
		return nil, err
	}
	cfg.Metrics.setConnected(true)
	klog.FromContext(ctx).Info("Connected to the CSI driver", "driver", d.identity.Name, "address", cfg.Address,
		"pluginCapabilities", names(d.identity.Plugin), "controllerCapabilities", names(d.identity.Controller))
	return d, nil
}

// dialUnix connects to the driver's socket, or to the simulated driver that a test has put in ctx.
func dialUnix(ctx context.Context, path string) (net.Conn, error) {
	if simulation := host.Simulated(ctx); simulation != nil {
		return simulation.DialDriver(ctx)
	}
	return (&net.Dialer{}).DialContext(ctx, "unix", path)
}

// establish connects to the driver and identifies it. It retries with backoff until ctx ends, the
// socket's mount turns out to be removed, or identifying fails with an error that isn't retriable.
func (d *Driver) establish(ctx context.Context, wait *waitReporter) (*link, Identity, error) {
	isReconnect := d.identity.Name != ""
	for failures := 0; ; failures++ {
		var fatal error
		l, err := d.open(ctx)
		if err != nil {
			fatal = checkMount(d.path)
		} else {
			var identity Identity
			if identity, err = d.identify(ctx, l, wait, isReconnect); err == nil {
				return l, identity, nil
			}
			l.retire()
			fatal = unlessRetriable(err, isReconnect)
		}

		if ctx.Err() == nil && fatal != nil {
			return nil, Identity{}, fmt.Errorf("CSI driver at %q: %w", d.cfg.Address, fatal)
		}
		if ctx.Err() == nil {
			wait.report(ctx, err)
		}
		select {
		case <-time.After(backoff.Delay(firstRedial, maxRedial, failures)):
		case <-ctx.Done():
			return nil, Identity{}, wait.ended(ctx)
		}
	}
}

// unlessRetriable returns nil if another attempt should follow, and otherwise err. A lost connection
// is retriable. So is a temporary error when reconnecting, because the driver has just restarted.
func unlessRetriable(err error, isReconnect bool) error {
	if errors.Is(err, errRestarted) || isReconnect && isTemporary(err) {
		return nil
	}
	return err
}

// open tries to connect once.
func (d *Driver) open(ctx context.Context) (*link, error) {
	raw, err := d.cfg.dial(ctx, d.path)
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Err != nil {
		return nil, op.Err // This leaves out the address, which the callers add.
	}
	if err != nil {
		return nil, err
	}
	interceptors := []grpc.UnaryClientInterceptor{logCalls, d.cfg.Metrics.intercept}
	if d.cfg.Intercept != nil {
		interceptors = append([]grpc.UnaryClientInterceptor{d.cfg.Intercept}, interceptors...)
	}
	return newLink(ctx, raw, interceptors...)
}

// identify waits until the driver is ready and reads its identity.
func (d *Driver) identify(ctx context.Context, l *link, wait *waitReporter, isReconnect bool) (Identity, error) {
	if err := d.probe(ctx, l, wait); err != nil {
		return Identity{}, err
	}

	info, err := ask(ctx, d, l, l.identity.GetPluginInfo, &csi.GetPluginInfoRequest{})
	name := info.GetName()
	if err == nil && name == "" {
		err = errors.New("the name is empty")
	}
	if err != nil {
		return Identity{}, fmt.Errorf("read its name: %w", err)
	}

	if !isReconnect {
		migrated := d.cfg.Migrated(name)
		d.cfg.Metrics.setDriver(name, migrated)
		if migrated {
			klog.FromContext(ctx).V(2).Info("The CSI driver serves the volumes of an in-tree plugin", "driver", name)
			if err := d.probe(ctx, l, wait); err != nil {
				return Identity{}, err
			}
		}
	}
	return d.readIdentity(ctx, l, name)
}

// probe waits until the driver is ready. In CSI, a response without the ready field means that it is.
func (d *Driver) probe(ctx context.Context, l *link, wait *waitReporter) error {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	for {
		resp, err := ask(ctx, d, l, l.identity.Probe, &csi.ProbeRequest{})
		switch {
		case err == nil && (resp.GetReady() == nil || resp.GetReady().GetValue()):
			return nil
		case err == nil:
			wait.report(ctx, errNotReady)
		case ctx.Err() == nil && isTemporary(err):
			wait.report(ctx, fmt.Errorf("%w: %w", errNotReady, err))
		default:
			return fmt.Errorf("probe: %w", err)
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// readIdentity reads the capabilities of the driver and, with Config.Node, calls NodeGetInfo.
func (d *Driver) readIdentity(ctx context.Context, l *link, name string) (Identity, error) {
	plugin, err := ask(ctx, d, l, l.identity.GetPluginCapabilities, &csi.GetPluginCapabilitiesRequest{})
	if err != nil {
		return Identity{}, fmt.Errorf("read the plugin capabilities of %q: %w", name, err)
	}
	controller, err := ask(ctx, d, l, l.controller.ControllerGetCapabilities, &csi.ControllerGetCapabilitiesRequest{})
	if err != nil {
		return Identity{}, fmt.Errorf("read the controller capabilities of %q: %w", name, err)
	}
	identity := Identity{Name: name, Plugin: pluginSet(plugin), Controller: controllerSet(controller)}
	if d.cfg.Node {
		if identity.Node, err = ask(ctx, d, l, l.node.NodeGetInfo, &csi.NodeGetInfoRequest{}); err != nil {
			return Identity{}, fmt.Errorf("read the node of %q: %w", name, err)
		}
	}
	return identity, nil
}

const (
	unixPrefix = "unix://"
	// maxPath is the longest path of a Unix socket: the size of sun_path without the final zero byte.
	maxPath = 107
)

// CheckAddress returns an error if the address is not valid. It does not access the file system.
func CheckAddress(address string) error {
	_, err := socketPath(address)
	return err
}

// socketPath validates the address and returns the path of its socket.
func socketPath(address string) (string, error) {
	path := strings.TrimPrefix(address, unixPrefix)
	// The kubectl plugin validates a pod's address, which is a Linux path even on Windows.
	isAbsolute := strings.HasPrefix(path, "/") || filepath.IsAbs(path)
	if !isAbsolute || strings.ContainsRune(path, 0) {
		return "", fmt.Errorf(
			"CSI address %q is invalid: specify an absolute path (/run/csi/socket) or unix:// and an absolute path (unix:///run/csi/socket)",
			address)
	}
	if len(path) > maxPath {
		return "", fmt.Errorf("CSI address %q is invalid: the path of a socket has at most %d bytes, this one has %d",
			address, maxPath, len(path))
	}
	return path, nil
}
