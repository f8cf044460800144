package query

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"slices"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
)

// This file has an HTTP transport that cannot change the cluster, for commands that only read.

// reviewResources answer questions about a user or a permission. They are requested with POST, but
// store nothing.
var reviewResources = []string{"selfsubjectreviews", "selfsubjectaccessreviews", "subjectaccessreviews"}

// ReadOnlyClients returns clients that cannot change the cluster.
func ReadOnlyClients(ctx context.Context, o *options.Options) (*cluster.Clients, error) {
	config, err := cluster.RESTConfig(ctx, o.Address())
	if err != nil {
		return nil, err
	}
	config.Wrap(ReadOnly)
	return o.Clients(config)
}

// ReadOnly returns a transport that cannot change the cluster.
func ReadOnly(next http.RoundTripper) http.RoundTripper {
	return readOnly{next: next}
}

// readOnly is a transport that refuses all requests except for reads, dry runs and reviews.
type readOnly struct {
	next http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (r readOnly) RoundTrip(request *http.Request) (*http.Response, error) {
	isRead := request.Method == http.MethodGet
	isDryRun := request.URL.Query().Get("dryRun") == "All"
	isReview := slices.Contains(reviewResources, path.Base(request.URL.Path))
	if isRead || isDryRun || isReview {
		return r.next.RoundTrip(request)
	}
	return nil, fmt.Errorf("%s %s: this command only reads", request.Method, request.URL.Path)
}

// WrappedRoundTripper implements k8s.io/apimachinery/pkg/util/net.RoundTripperWrapper.
func (r readOnly) WrappedRoundTripper() http.RoundTripper {
	return r.next
}
