package driver

import (
	"context"
	"fmt"
	"time"

	"k8s.io/klog/v2"
)

// Ready reports whether the driver is connected and identified.
func (d *Driver) Ready() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.back == nil && d.link.alive()
}

// Away returns when Supervise noticed the loss of the driver, and why the last attempt to connect failed, nil if none has failed yet. The
// time is zero while the driver is connected.
func (d *Driver) Away() (since time.Time, why error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.back == nil {
		return time.Time{}, nil
	}
	return d.wait.began, d.wait.latest()
}

// Gate blocks until the driver is connected. If ctx ends first, it returns the cause. It is a loop.Config.Gate.
func (d *Driver) Gate(ctx context.Context) error {
	for {
		d.mu.Lock()
		back := d.back
		d.mu.Unlock()
		if back == nil {
			return nil
		}
		select {
		case <-back:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// OnReconnect registers a function that is called whenever a lost driver is connected again, just before Gate opens. The
// function must not block.
func (d *Driver) OnReconnect(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.onReconnect = append(d.onReconnect, f)
}

// Supervise connects again whenever the connection is lost. Gate blocks until the driver is ready and has the same identity as
// before. Supervise returns nil when ctx ends. It returns an error if the identity has changed, after a permanent error, and when
// it gives up after Config.AwayLimit; Gate then continues to block. The end of ctx does not cancel calls.
func (d *Driver) Supervise(ctx context.Context) error {
	for d.link.lost(ctx) {
		if err := d.reconnect(ctx); err != nil {
			if ctx.Err() != nil {
				return nil //nolint:nilerr // the caller ended the wait
			}
			return err
		}
	}
	return nil
}

// reconnect waits until the driver is connected again.
func (d *Driver) reconnect(ctx context.Context) error {
	logger := klog.FromContext(ctx)
	logger.Error(nil, "Lost the connection to the CSI driver, waiting for it to return", "driver", d.identity.Name, "address", d.cfg.Address)
	wait := newWaitReporter(d.cfg.Address)
	d.mu.Lock()
	d.back = make(chan struct{})
	d.wait = wait
	d.link.retire()
	d.mu.Unlock()
	d.cfg.Metrics.setConnected(false)

	limited, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	if d.cfg.AwayLimit > 0 {
		go d.limit(limited, giveUp)
	}
	l, identity, err := d.establish(limited, wait)
	if err != nil {
		return err
	}
	if err := difference(d.identity, identity); err != nil {
		l.retire()
		return fmt.Errorf("the CSI driver at %q came back changed: %w", d.cfg.Address, err)
	}
	d.mu.Lock()
	listeners := d.onReconnect
	d.mu.Unlock()
	for _, notify := range listeners {
		notify()
	}
	d.mu.Lock()
	d.link = l
	close(d.back)
	d.back = nil
	d.mu.Unlock()
	d.cfg.Metrics.setConnected(true)
	logger.Info("The CSI driver is back", "driver", identity.Name, "address", d.cfg.Address, "away", wait.waited())
	return nil
}

// limit calls giveUp after Config.AwayLimit, if Config.MayGiveUp allows it then.
func (d *Driver) limit(ctx context.Context, giveUp context.CancelCauseFunc) {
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
