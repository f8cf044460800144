package driveraway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// MaxLimit is the longest time that claims wait for a disconnected CSI driver before they get
	// an event. It is the default of Config.Limit, and callers should not set more. Most restarts
	// of a driver take less time.
	MaxLimit = 30 * time.Second
	// maxLeadTime is the most by which the events precede Config.Limit. A leader that has lost its
	// driver exits, and the events need time to be written before that.
	maxLeadTime = 5 * time.Second
	// maxClaims is how many claims at most get an event during one absence of the driver.
	maxClaims = 100
)

// Config describes a Controller. All fields except Pod and Limit are required.
type Config struct {
	// Driver is the name of the CSI driver.
	Driver string
	// Away returns when the driver was disconnected, or the zero time if it is connected.
	// connectErr is the error of the last attempt to connect, or nil if there was none.
	Away func() (since time.Time, connectErr error)
	// Waiting returns the claims that wait for the driver, the oldest first.
	Waiting func() []*corev1.PersistentVolumeClaim
	// Recorder records the events.
	Recorder record.EventRecorder
	// Pod is the sidecar's pod, or nil. It gets an event with the count if more than maxClaims wait.
	Pod *corev1.ObjectReference
	// Limit is how soon after a disconnection the events must be recorded. It defaults to MaxLimit.
	Limit time.Duration
}

// Controller records Warning events on the claims that are waiting for the CSI driver while it is
// not connected. Use New to create one.
type Controller struct {
	cfg     Config
	absence absence
}

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Driver == "" || cfg.Away == nil || cfg.Waiting == nil || cfg.Recorder == nil {
		return nil, errors.New("driveraway: Driver, Away, Waiting and Recorder are required")
	}
	cfg.Limit = cmp.Or(cfg.Limit, MaxLimit)
	return &Controller{cfg: cfg}, nil
}

// leadTime returns how long before Limit the controller starts to record events. Run checks twice in
// that time, so at least half of it remains for writing them.
func (c *Controller) leadTime() time.Duration { return min(maxLeadTime, c.cfg.Limit/2) }

// Run checks the driver until stopCtx ends. It may be called again after it has returned.
func (c *Controller) Run(stopCtx, _ context.Context) error {
	ticker := time.NewTicker(c.leadTime() / 2)
	defer ticker.Stop()
	for {
		select {
		case <-stopCtx.Done():
			return nil
		case <-ticker.C:
			loop.GuardFunc(stopCtx, "driver away", func() { c.check(stopCtx) })
		}
	}
}

// check records the events that are still missing, if the driver has been away for long enough.
func (c *Controller) check(ctx context.Context) {
	since, connectErr := c.cfg.Away()
	var waiting []*corev1.PersistentVolumeClaim
	if !since.IsZero() && time.Since(since) >= c.cfg.Limit-c.leadTime() {
		waiting = c.cfg.Waiting()
	}

	toWarn, warnPod := c.absence.selectUnwarned(since, waiting)
	if len(toWarn) == 0 && !warnPod {
		return
	}

	message := fmt.Sprintf("Waiting for CSI driver %q, which has not been connected since %s",
		c.cfg.Driver, since.UTC().Format(time.RFC3339))
	if connectErr != nil {
		message += ": " + connectErr.Error()
	}

	for _, claim := range toWarn {
		c.cfg.Recorder.Event(claim, corev1.EventTypeWarning, wellknown.EventDriverNotConnected, message)
	}
	if warnPod && c.cfg.Pod != nil {
		c.cfg.Recorder.Event(c.cfg.Pod, corev1.EventTypeWarning, wellknown.EventDriverNotConnected,
			fmt.Sprintf("%d PVCs are waiting for CSI driver %q, and only the first %d of them have an event. %s",
				len(waiting), c.cfg.Driver, maxClaims, message))
	}

	klog.FromContext(ctx).Error(connectErr, "PVCs are waiting for the CSI driver, which is not connected",
		"driver", c.cfg.Driver, "since", since, "claims", len(waiting))
}

// absence remembers which events were recorded during one absence of the driver. The zero value
// stands for a connected driver.
type absence struct {
	// since is when the driver was disconnected, or the zero time if it is connected.
	since        time.Time
	warnedClaims map[types.UID]bool
	// overflowReported is set once selectUnwarned has reported more than maxClaims waiting claims.
	overflowReported bool
}

// selectUnwarned returns the waiting claims that get an event now, and remembers them as warned.
// During one absence of the driver, each claim gets one event, and at most maxClaims claims get
// one. overflow is true the first time that more than maxClaims claims are waiting.
func (a *absence) selectUnwarned(
	since time.Time, waiting []*corev1.PersistentVolumeClaim,
) (claims []*corev1.PersistentVolumeClaim, overflow bool) {
	// A different time of disconnection means that a new absence has begun.
	if a.warnedClaims == nil || !since.Equal(a.since) {
		*a = absence{since: since, warnedClaims: map[types.UID]bool{}}
	}

	for _, claim := range waiting {
		if len(a.warnedClaims) < maxClaims && !a.warnedClaims[claim.UID] {
			a.warnedClaims[claim.UID] = true
			claims = append(claims, claim)
		}
	}

	overflow = len(waiting) > maxClaims && !a.overflowReported
	a.overflowReported = a.overflowReported || overflow
	return claims, overflow
}
