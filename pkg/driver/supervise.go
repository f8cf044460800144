package driver

import (
	"context"
	"fmt"
	"time"

	"k8s.io/klog/v2"
)

// Ready reports whether the CSI driver is connected, and its name and capabilities have been read.
func (d *Driver) Ready() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reconnected == nil && d.link.alive()
}

// Away returns when Supervise noticed the loss of the driver, and why the last attempt to reconnect
// failed. The error is nil until an attempt has failed. The time is zero while the driver is connected.
func (d *Driver) Away() (since time.Time, why error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.reconnected == nil {
		return time.Time{}, nil
	}
	return d.reporter.began, d.reporter.latestReason()
}

// Gate blocks until the driver is connected. If ctx ends first, it returns the cause. The controllers
// that call the driver use Gate in their loop.Config.Gate, so that they start no new work while the
// driver is disconnected.
func (d *Driver) Gate(ctx context.Context) error {
	for {
		d.mu.Lock()
		reconnected := d.reconnected
		d.mu.Unlock()
		if reconnected == nil {
			return nil
		}
		select {
		case <-reconnected:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// OnReconnect registers a function that is called whenever a lost driver is connected again, just
// before Gate unblocks. The function must not block.
func (d *Driver) OnReconnect(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onReconnect = append(d.onReconnect, f)
}

// Supervise reconnects whenever the connection is lost. Gate blocks meanwhile, until the driver is
// ready again and has the same identity. When ctx ends, Supervise returns nil and cancels no calls.
//
// Supervise returns an error if the driver's identity has changed, if reconnecting fails with a
// permanent error, or if it gives up after Config.AwayLimit. Gate then continues to block.
func (d *Driver) Supervise(ctx context.Context) error {
	// Only this goroutine replaces d.link, so it may read the field without d.mu.
	for d.link.awaitLoss(ctx) {
		if err := d.reconnect(ctx); err != nil {
			if ctx.Err() != nil {
				return nil //nolint:nilerr // The caller has ended the wait.
			}
			return err
		}
	}
	return nil
}

// reconnect waits until the driver is connected again.
func (d *Driver) reconnect(ctx context.Context) error {
	logger := klog.FromContext(ctx)
	logger.Error(nil, "Lost the connection to the CSI driver, waiting for it to return",
		"driver", d.identity.Name, "address", d.cfg.Address)
	reporter := newWaitReporter(d.cfg.Address)

	d.mu.Lock()
	d.reconnected = make(chan struct{}) // Gate blocks from now on.
	d.reporter = reporter
	d.link.retire()
	d.mu.Unlock()
	d.cfg.Metrics.setConnected(false)

	waitCtx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if d.cfg.AwayLimit > 0 {
		go d.enforceAwayLimit(waitCtx, giveUp)
	}
	restored, identity, err := d.establish(waitCtx, reporter)
	if err != nil {
		return err
	}
	if err := checkUnchanged(d.identity, identity); err != nil {
		restored.retire()
		return fmt.Errorf("the CSI driver at %q came back changed: %w", d.cfg.Address, err)
	}

	d.mu.Lock()
	listeners := d.onReconnect
	d.mu.Unlock()
	for _, notify := range listeners {
		notify()
	}

	d.mu.Lock()
	d.link = restored
	close(d.reconnected) // This unblocks Gate.
	d.reconnected = nil
	d.mu.Unlock()
	d.cfg.Metrics.setConnected(true)
	logger.Info("The CSI driver is back", "driver", identity.Name, "address", d.cfg.Address, "away", reporter.waited())
	return nil
}

// enforceAwayLimit asks Config.MayGiveUp each time that Config.AwayLimit elapses. If the answer is
// yes, it calls giveUp, which ends the wait for the driver.
func (d *Driver) enforceAwayLimit(ctx context.Context, giveUp context.CancelCauseFunc) {
	ticker := time.NewTicker(d.cfg.AwayLimit)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if d.cfg.MayGiveUp == nil || d.cfg.MayGiveUp() {
			giveUp(fmt.Errorf("the driver has been unavailable for %s", d.cfg.AwayLimit))
			return
		}
	}
}
