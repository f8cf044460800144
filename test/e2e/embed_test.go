package e2e

import (
	"context"
	"sync"
	"testing"

	"github.com/csi-sidecars/external-provisioner/pkg/app"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// A program can embed the sidecar, here for two drivers in one process.
func TestSidecarsInOneProcess(t *testing.T) {
	t.Parallel()
	ctx, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	for range 2 {
		w := newWorld(t)
		o := app.NewOptions(app.ReadEnvironment(func(string) string { return "" }, ""))
		o.Connection.CSIAddress, o.Connection.Kubeconfig, o.Election.Namespace = w.Driver.Socket(), w.Kubeconfig, w.Namespace
		o.HTTP.Address, o.Capacity.Enabled = "127.0.0.1:0", false
		running.Go(func() {
			if err := app.Run(ctx, o); err != nil {
				t.Error(err)
			}
		})
		w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
		w.Bound(t, "data")
	}
}
