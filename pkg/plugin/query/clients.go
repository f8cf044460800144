package query

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path"
	"slices"

	"k8s.io/client-go/transport"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

// This file builds the API clients of a command. Those of a command that only reads cannot change the
// cluster.

// reviewResources answer questions about a user or a permission. They are requested with POST, but
// store nothing.
var reviewResources = []string{"selfsubjectreviews", "selfsubjectaccessreviews", "subjectaccessreviews"}

// Clients returns clients that can change the cluster.
func Clients(ctx context.Context, o *options.Options) (*cluster.Clients, error) {
	return newClients(ctx, o, nil)
}

// ReadOnlyClients returns clients that cannot change the cluster.
func ReadOnlyClients(ctx context.Context, o *options.Options) (*cluster.Clients, error) {
	return newClients(ctx, o, readOnly)
}

// newClients returns the clients of a command. wrap may be nil.
func newClients(ctx context.Context, o *options.Options, wrap transport.WrapperFunc) (*cluster.Clients, error) {
	config, err := cluster.RESTConfig(ctx, o.Address())
	if err != nil {
		return nil, err
	}
	config.Wrap(wrap)
	config.Timeout = o.RequestTimeout
	if len(o.AsGroups) > 0 {
		if config.Impersonate.UserName == "" { // The user can also come from the kubeconfig.
			return nil, errors.New("--as-group needs a user to impersonate: add --as")
		}
		config.Impersonate.Groups = o.AsGroups
	}

	settings := cluster.ClientConfig{
		Version: o.Version,
		// --kube-api-qps and --node-deployment describe the sidecar. A command sends a limited number of
		// requests, and a rate limit would only make its user wait, or a rescue miss its deadline.
		Provisioning:     cluster.Limits{QPS: -1},
		Pings:            o.Environment.Pings,
		NoStreamingLists: o.Environment.NoStreamingLists,
	}
	if p, ok := ctx.Value(progressKey{}).(*progress); ok {
		config.Wrap(p.afterLogin)
		settings.AroundLogin = p.aroundLogin
	}
	if config.ExecProvider != nil {
		login := newLogin()
		config.Wrap(login.after)
		settings.AroundLogin = transport.Wrappers(settings.AroundLogin, login.around)
	}
	return cluster.NewClients(config, settings)
}

// readOnly returns a transport that refuses all requests except for reads, dry runs and reviews.
func readOnly(next http.RoundTripper) http.RoundTripper {
	return &wrapper{next: next, send: func(request *http.Request) (*http.Response, error) {
		isRead := request.Method == http.MethodGet
		isDryRun := request.URL.Query().Get("dryRun") == "All"
		isReview := slices.Contains(reviewResources, path.Base(request.URL.Path))
		if isRead || isDryRun || isReview {
			return next.RoundTrip(request)
		}
		return nil, fmt.Errorf("%s %s: this command only reads", request.Method, request.URL.Path)
	}}
}

// wrapper is a transport that sends requests with a function, which passes them on to next.
type wrapper struct {
	next http.RoundTripper
	send func(*http.Request) (*http.Response, error)
}

// RoundTrip implements http.RoundTripper.
func (w *wrapper) RoundTrip(request *http.Request) (*http.Response, error) { return w.send(request) }

// WrappedRoundTripper implements k8s.io/apimachinery/pkg/util/net.RoundTripperWrapper.
func (w *wrapper) WrappedRoundTripper() http.RoundTripper { return w.next }
