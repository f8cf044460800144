package locate

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// pageSize is large, because somebody waits for the answer, often far from the API server.
const pageSize = 5000

// Query selects objects.
type Query struct {
	// Resource is the plural name, for errors. Fields is a field selector.
	Resource, Fields string
	// Fallback is the namespace that is read if all may not be.
	Fallback string
	// PageSize is 0 for the default.
	PageSize int64
}

// Named selects the objects with that name, in whichever namespaces are listed.
func Named(resource, name string) Query {
	return Query{Resource: resource, Fields: fields.OneTermEqualSelector("metadata.name", name).String()}
}

// ListError means that objects of a resource could not be read.
type ListError struct {
	Resource string
	Err      error
	// readIn is a namespace whose objects were read all the same, "" for none.
	readIn string
}

func (e *ListError) Error() string { return fmt.Sprintf("list %s: %v", e.Resource, e.Err) }
func (e *ListError) Unwrap() error { return e.Err }

type page interface {
	metav1.ListInterface
	runtime.Object
}

// Each calls f with each object that the method List of a client returns. The error is a *ListError.
func Each[T any, L page](ctx context.Context, q Query, list func(context.Context, metav1.ListOptions) (L, error), f func(*T)) error {
	selected := func(ctx context.Context, options metav1.ListOptions) (L, error) {
		options.Limit = cmp.Or(q.PageSize, pageSize)
		options.FieldSelector = q.Fields
		return list(ctx, options)
	}
	for object, err := range cluster.Items[T](ctx, selected) {
		if err != nil {
			return &ListError{Resource: q.Resource, Err: err}
		}
		f(object)
	}
	return nil
}

// All is Each for a caller that keeps all objects.
func All[T any, L page](ctx context.Context, q Query, list func(context.Context, metav1.ListOptions) (L, error)) (all []*T, _ error) {
	err := Each(ctx, q, list, func(object *T) { all = append(all, object) })
	return all, err
}

type lister[L page] interface {
	List(context.Context, metav1.ListOptions) (L, error)
}

// EachIn is Each for all namespaces. If that is refused, it returns the error, and f gets the objects of q.Fallback.
func EachIn[T any, L page, C lister[L]](ctx context.Context, q Query, client func(namespace string) C, f func(*T)) error {
	err := Each(ctx, q, client(metav1.NamespaceAll).List, f)
	if failed, ok := errors.AsType[*ListError](err); ok && apierrors.IsForbidden(err) && q.Fallback != "" {
		if Each(ctx, q, client(q.Fallback).List, f) == nil {
			failed.readIn = q.Fallback
		}
	}
	return err
}

// ErrIn returns an error of EachIn as far as it concerns one namespace; "" stands for all.
func ErrIn(namespace string, err error) error {
	if failed, ok := errors.AsType[*ListError](err); ok && namespace != "" && failed.readIn == namespace {
		return nil
	}
	return err
}
