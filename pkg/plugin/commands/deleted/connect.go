package deleted

import (
	"context"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// connection is a client that also knows the API server's time. Deadlines count from that server's
// timestamps, so the clock of a workstation must not decide whether a deadline has passed.
type connection struct {
	kubernetes.Interface
	clock locate.Clock
	// workers is how many requests inParallel sends at a time. Zero means one.
	workers int
}

// access says whether a connection may change objects.
type access int

const (
	readOnly access = iota
	readWrite
)

// connect returns a connection to the cluster that the options name.
func connect(ctx context.Context, o *options.Options, mode access) (*connection, error) {
	newClients := query.ReadOnlyClients
	if mode == readWrite {
		newClients = query.Clients
	}
	clients, err := newClients(ctx, o)
	if err != nil {
		return nil, err
	}

	return &connection{Interface: clients.Caches, clock: clients.Clock, workers: 32}, nil
}

// now returns the API server's time, cut to whole seconds like all timestamps of Kubernetes.
func (c *connection) now() time.Time { return c.clock.At(time.Now()).UTC().Truncate(time.Second) }

// inParallel calls read for each index below n, concurrently. It makes every call even after ctx
// has ended, so that each call records its error instead of leaving an empty result.
func (c *connection) inParallel(ctx context.Context, n int, read func(i int)) {
	workqueue.ParallelizeUntil(context.WithoutCancel(ctx), max(c.workers, 1), n, read)
}

// namespaceOrDefault returns the given namespace or, if it is empty, the namespace of the
// kubeconfig's context.
func namespaceOrDefault(ctx context.Context, o *options.Options, given string) (string, error) {
	if given != "" {
		return given, nil
	}
	return cluster.Namespace(ctx, o.Address())
}
