package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/discovery"
)

// HasKind reports whether the API server serves kind in groupVersion. An unknown group or version
// is not an error. After an error, it is unknown whether the kind is served.
func HasKind(ctx context.Context, client discovery.ServerResourcesInterface, groupVersion, kind string) (bool, error) {
	resource, err := resourceOf(ctx, client, groupVersion, kind)
	return resource != "", err
}

// resourceOf returns the resource name of a kind, or "" if the API server doesn't serve it.
func resourceOf(
	ctx context.Context, client discovery.ServerResourcesInterface, groupVersion, kind string,
) (string, error) {
	list, err := discovery.ToServerResourcesInterfaceWithContext(client).
		ServerResourcesForGroupVersionWithContext(ctx, groupVersion)
	switch {
	case apierrors.IsNotFound(err):
		return "", nil
	case err != nil:
		return "", fmt.Errorf("discover the kinds of %s: %w", groupVersion, err)
	case list == nil:
		return "", nil
	}

	i := slices.IndexFunc(list.APIResources, func(r metav1.APIResource) bool {
		// A subresource, such as persistentvolumeclaims/status, has the kind of what it returns.
		return r.Kind == kind && !strings.Contains(r.Name, "/")
	})
	if i < 0 {
		return "", nil
	}
	return list.APIResources[i].Name, nil
}
