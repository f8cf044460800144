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

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
)

const (
	// MaxLimit is the default of Config.Limit, and the longest value that callers should set. Most
	// restarts of a driver take less time.
	MaxLimit = 30 * time.Second
	// maxLead is how long before Config.Limit the events are recorded at the earliest. It leaves
	// time to write them before a leader that has lost its driver exits.
	maxLead = 5 * time.Second
	// maxClaims is how many claims at most get an event during one absence of the driver.
	maxClaims = 100
	// reason is the reason of the events.
	reason = "DriverNotConnected"
)

// Config describes a Controller. All fields except Pod and Limit are required.
type Config struct {
	// Driver is the name of the CSI driver.
	Driver string
	// Away returns when the driver was disconnected, or the zero time if it is connected. why is
	// the error of the last attempt to connect, or nil if there was none.
	Away func() (since time.Time, why error)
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
	cfg      Config
	recorded recorded
}

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	if cfg.Driver == "" || cfg.Away == nil || cfg.Waiting == nil || cfg.Recorder == nil {
		return nil, errors.New("driveraway: Driver, Away, Waiting and Recorder are required")
	}
	cfg.Limit = cmp.Or(cfg.Limit, MaxLimit)
	return &Controller{cfg: cfg}, nil
}

// lead returns how long before Limit the controller starts to record events. Run checks twice in
// that time, so at least half of it remains for writing them.
func (c *Controller) lead() time.Duration { return min(maxLead, c.cfg.Limit/2) }

// Run checks the driver until stop ends. It may be called again after it has returned.
func (c *Controller) Run(stop, _ context.Context) error {
	ticker := time.NewTicker(c.lead() / 2)
	defer ticker.Stop()
	for {
		select {
		case <-stop.Done():
			return nil
		case <-ticker.C:
			loop.GuardFunc(stop, "driver away", func() { c.check(stop) })
		}
	}
}

// check records the events that are still missing, if the driver has been away for long enough.
func (c *Controller) check(ctx context.Context) {
	since, connectErr := c.cfg.Away()
	var waiting []*corev1.PersistentVolumeClaim
	if !since.IsZero() && time.Since(since) >= c.cfg.Limit-c.lead() {
		waiting = c.cfg.Waiting()
	}
	claims, overflow := c.recorded.next(since, waiting)
	if len(claims) == 0 && !overflow {
		return
	}

	message := fmt.Sprintf("Waiting for CSI driver %q, which has not been connected since %s",
		c.cfg.Driver, since.UTC().Format(time.RFC3339))
	if connectErr != nil {
		message += ": " + connectErr.Error()
	}

	for _, claim := range claims {
		c.cfg.Recorder.Event(claim, corev1.EventTypeWarning, reason, message)
	}
	if overflow && c.cfg.Pod != nil {
		c.cfg.Recorder.Event(c.cfg.Pod, corev1.EventTypeWarning, reason,
			fmt.Sprintf("%d PVCs are waiting for CSI driver %q, and only the first %d of them have an event. %s",
				len(waiting), c.cfg.Driver, maxClaims, message))
	}

	klog.FromContext(ctx).Error(connectErr, "PVCs are waiting for the CSI driver, which is not connected",
		"driver", c.cfg.Driver, "since", since, "claims", len(waiting))
}

// recorded remembers which events were recorded during one absence of the driver. The zero value
// stands for a connected driver.
type recorded struct {
	// since is when the driver was disconnected, or the zero time if it is connected.
	since  time.Time
	claims map[types.UID]bool
	// overflow is set once next has reported that more than maxClaims claims are waiting.
	overflow bool
}

// next returns the waiting claims that get an event now. During one absence of the driver, each
// claim gets one, up to maxClaims in total. overflow is true the first time that more than
// maxClaims wait. since is when the driver was disconnected, and a new value starts a new absence.
func (r *recorded) next(
	since time.Time, waiting []*corev1.PersistentVolumeClaim,
) (claims []*corev1.PersistentVolumeClaim, overflow bool) {
	if r.claims == nil || !since.Equal(r.since) {
		*r = recorded{since: since, claims: map[types.UID]bool{}}
	}
	for _, claim := range waiting {
		if len(r.claims) < maxClaims && !r.claims[claim.UID] {
			r.claims[claim.UID] = true
			claims = append(claims, claim)
		}
	}

	overflow = len(waiting) > maxClaims && !r.overflow
	r.overflow = r.overflow || overflow
	return claims, overflow
}
