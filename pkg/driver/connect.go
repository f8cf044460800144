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

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/process"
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
		"pluginCapabilities", capabilityNames(d.identity.Plugin),
		"controllerCapabilities", capabilityNames(d.identity.Controller))
	return d, nil
}

// dialUnix connects to the driver's socket, or to the simulated driver that a test has put in ctx.
func dialUnix(ctx context.Context, path string) (net.Conn, error) {
	if simulation := process.Simulated(ctx); simulation != nil {
		return simulation.DialDriver(ctx)
	}
	return (&net.Dialer{}).DialContext(ctx, "unix", path)
}

// establish connects to the driver and reads its identity, and retries with backoff. It gives up if
// ctx ends, if the socket's directory was removed on the host, or if the driver returns an error
// that isn't worth retrying.
func (d *Driver) establish(ctx context.Context, reporter *waitReporter) (*link, Identity, error) {
	isReconnect := d.identity.Name != ""
	for failures := 0; ; failures++ {
		// err is why this attempt failed. fatal is set if further attempts would be useless.
		var fatal error
		l, err := d.open(ctx)
		if err != nil {
			fatal = checkMount(d.path)
		} else {
			var identity Identity
			if identity, err = d.identify(ctx, l, reporter, isReconnect); err == nil {
				return l, identity, nil
			}
			l.retire()
			fatal = unlessRetriable(err, isReconnect)
		}

		// If ctx has ended, that is probably why the attempt failed, and the select below reports it.
		if ctx.Err() == nil && fatal != nil {
			return nil, Identity{}, fmt.Errorf("CSI driver at %q: %w", d.cfg.Address, fatal)
		}
		if ctx.Err() == nil {
			reporter.report(ctx, err)
		}
		select {
		case <-time.After(backoff.Delay(firstRedialDelay, maxRedialDelay, failures)):
		case <-ctx.Done():
			return nil, Identity{}, reporter.abortedError(ctx)
		}
	}
}

// unlessRetriable returns err, or nil if another attempt to connect may succeed. A lost connection
// is always retriable. A temporary gRPC error is retriable only during a reconnection, because the
// driver has then just restarted. Temporary errors of Probe are an exception: probe retries them
// itself, even on the first connection.
func unlessRetriable(err error, isReconnect bool) error {
	if errors.Is(err, errRestarted) || isReconnect && isTemporary(err) {
		return nil
	}
	return err
}

// open makes one attempt to open a gRPC connection to the driver's socket.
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
func (d *Driver) identify(ctx context.Context, l *link, reporter *waitReporter, isReconnect bool) (Identity, error) {
	if err := d.probe(ctx, l, reporter); err != nil {
		return Identity{}, err
	}

	info, err := d.setupCall(ctx, l, l.identity.GetPluginInfo, &csi.GetPluginInfoRequest{})
	name := info.GetName()
	if err == nil && name == "" {
		err = errors.New("the name is empty")
	}
	if err != nil {
		return Identity{}, fmt.Errorf("read its name: %w", err)
	}

	if !isReconnect {
		replacesInTree := d.cfg.Migrated(name)
		d.cfg.Metrics.setDriver(name, replacesInTree)
		if replacesInTree {
			klog.FromContext(ctx).V(2).Info("The CSI driver serves the volumes of an in-tree plugin", "driver", name)
			// external-provisioner also probes such a driver a second time.
			if err := d.probe(ctx, l, reporter); err != nil {
				return Identity{}, err
			}
		}
	}
	return d.readIdentity(ctx, l, name)
}

// probe calls Probe until the driver is ready.
func (d *Driver) probe(ctx context.Context, l *link, reporter *waitReporter) error {
	ticker := time.NewTicker(probeInterval)
	defer ticker.Stop()
	for {
		resp, err := d.setupCall(ctx, l, l.identity.Probe, &csi.ProbeRequest{})
		switch {
		case err == nil && (resp.GetReady() == nil || resp.GetReady().GetValue()):
			return nil // In CSI, a response without the ready field means that the driver is ready.
		case err == nil:
			reporter.report(ctx, errNotReady)
		case ctx.Err() == nil && isTemporary(err):
			reporter.report(ctx, fmt.Errorf("%w: %w", errNotReady, err))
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
	plugin, err := d.setupCall(ctx, l, l.identity.GetPluginCapabilities, &csi.GetPluginCapabilitiesRequest{})
	if err != nil {
		return Identity{}, fmt.Errorf("read the plugin capabilities of %q: %w", name, err)
	}
	controller, err := d.setupCall(ctx, l, l.controller.ControllerGetCapabilities, &csi.ControllerGetCapabilitiesRequest{})
	if err != nil {
		return Identity{}, fmt.Errorf("read the controller capabilities of %q: %w", name, err)
	}

	identity := Identity{Name: name, Plugin: pluginSet(plugin), Controller: controllerSet(controller)}
	if d.cfg.Node {
		if identity.Node, err = d.setupCall(ctx, l, l.node.NodeGetInfo, &csi.NodeGetInfoRequest{}); err != nil {
			return Identity{}, fmt.Errorf("read the node of %q: %w", name, err)
		}
	}
	return identity, nil
}

const (
	unixPrefix = "unix://"
	// maxPathBytes is the longest path of a Unix socket (sun_path without the final zero byte).
	maxPathBytes = 107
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
	if len(path) > maxPathBytes {
		return "", fmt.Errorf("CSI address %q is invalid: the path of a socket has at most %d bytes, this one has %d",
			address, maxPathBytes, len(path))
	}
	return path, nil
}
