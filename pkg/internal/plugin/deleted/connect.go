package deleted

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
)

// connection reaches the API server, and knows its time. Deadlines count from timestamps of that server, so the clock of
// a workstation must not decide whether one has passed.
type connection struct {
	kubernetes.Interface
	// date is the latest header Date of its answers; nil if a proxy has removed them all.
	date atomic.Pointer[time.Time]
}

func connect(ctx context.Context, o *options.Options, mayWrite bool) (*connection, error) {
	config, err := cluster.RESTConfig(ctx, o.Address())
	if err != nil {
		return nil, err
	}
	c := &connection{}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return dateReader{next: next, date: &c.date} })
	if !mayWrite {
		config.Wrap(query.ReadOnly)
	}
	clients, err := o.Clients(config)
	if err != nil {
		return nil, err
	}
	c.Interface = clients.Caches // It has no rate limit, which could make a write miss its deadline.
	return c, nil
}

// now returns the time of the last answer, cut to whole seconds like all timestamps of Kubernetes.
func (c *connection) now() time.Time {
	return ptr.Deref(c.date.Load(), time.Now()).UTC().Truncate(time.Second)
}

type dateReader struct {
	next http.RoundTripper
	date *atomic.Pointer[time.Time]
}

// RoundTrip implements http.RoundTripper.
func (r dateReader) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := r.next.RoundTrip(request)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(response.Header.Get("Date")); err == nil {
		r.date.Store(&date)
	}
	return response, nil
}

// WrappedRoundTripper implements k8s.io/apimachinery/pkg/util/net.RoundTripperWrapper.
func (r dateReader) WrappedRoundTripper() http.RoundTripper { return r.next }

// namespaceOrDefault returns the given namespace, else that of the kubeconfig's context.
func namespaceOrDefault(ctx context.Context, o *options.Options, given string) (string, error) {
	if given != "" {
		return given, nil
	}
	return cluster.Namespace(ctx, o.Address())
}
