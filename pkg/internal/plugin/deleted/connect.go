package deleted

import (
	"context"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/workqueue"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
)

// connection reaches the API server, and knows its time. Deadlines count from timestamps of that server, so the clock of
// a workstation must not decide whether one has passed.
type connection struct {
	kubernetes.Interface
	clock func() time.Time
	// workers is how many requests together sends at a time. Zero means one.
	workers int
}

func connect(ctx context.Context, o *options.Options, mayWrite bool) (*connection, error) {
	config, err := cluster.RESTConfig(ctx, o.Address())
	if err != nil {
		return nil, err
	}
	if !mayWrite {
		config.Wrap(query.ReadOnly)
	}
	clients, err := o.Clients(config)
	if err != nil {
		return nil, err
	}
	// This client has no rate limit, which could make a write miss its deadline.
	return &connection{Interface: clients.Caches, clock: serverclock.Of(clients.Caches).Now, workers: 16}, nil
}

// now returns the API server's time, cut to whole seconds like all timestamps of Kubernetes.
func (c *connection) now() time.Time { return c.clock().UTC().Truncate(time.Second) }

// together calls read for each index below n, concurrently. Each gets its turn even after a timeout, so that it has the error.
func (c *connection) together(ctx context.Context, n int, read func(i int)) {
	workqueue.ParallelizeUntil(context.WithoutCancel(ctx), max(c.workers, 1), n, read)
}

// namespaceOrDefault returns the given namespace, else that of the kubeconfig's context.
func namespaceOrDefault(ctx context.Context, o *options.Options, given string) (string, error) {
	if given != "" {
		return given, nil
	}
	return cluster.Namespace(ctx, o.Address())
}
