// Package driveraway records events on claims while the CSI driver is not connected.
//
// Deprecated: app.Run records these events, and times them to come before a leader exits.
package driveraway

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/driveraway"
)

// Config describes a Controller. All fields except Pod are required.
type Config struct {
	// Driver is the name of the CSI driver.
	Driver string
	// Away returns when the driver was disconnected, and why the last attempt to connect failed.
	// The time is zero while the driver is connected.
	Away func() (since time.Time, why error)
	// Waiting returns the claims that wait for the driver, the oldest first.
	Waiting func() []*corev1.PersistentVolumeClaim
	// Recorder records the events.
	Recorder record.EventRecorder
	// Pod is the sidecar's own pod. If too many claims are waiting for each to get an event, the
	// pod gets one with their number.
	Pod *corev1.ObjectReference
}

// Controller records events while the driver is not connected. Use New to create one.
type Controller struct{ inner driveraway.Controller }

// New checks cfg and returns a controller that is not running.
func New(cfg Config) (*Controller, error) {
	inner, err := driveraway.New(driveraway.Config{
		Driver:   cfg.Driver,
		Away:     cfg.Away,
		Waiting:  cfg.Waiting,
		Recorder: cfg.Recorder,
		Pod:      cfg.Pod,
	})
	if err != nil {
		return nil, err
	}
	return &Controller{*inner}, nil
}

// Run checks the connection to the driver until stop ends. It may be called again after it returns.
func (c *Controller) Run(stop, work context.Context) error { return c.inner.Run(stop, work) }
