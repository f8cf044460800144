package locate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
)

// This file lists objects of any kind page by page, so that a command need not hold all of them in
// memory, and falls back to one namespace for a user who is not allowed to list all.

// defaultPageSize is large to save round trips: a person waits for the answer, and is often far from
// the API server.
const defaultPageSize = 5000

// Together runs independent reads at the same time, and returns when all have ended. Each stores
// its own result and error, so a failure doesn't cancel the others.
func Together(reads ...func()) {
	var reading sync.WaitGroup
	for _, read := range reads {
		reading.Go(read)
	}
	reading.Wait()
}

// Query selects the objects to list.
type Query struct {
	// Resource is the plural name of the resource. It is used only in errors.
	Resource string
	// Fields is a field selector, or "" for all objects.
	Fields string
	// Fallback is the namespace that EachIn reads if listing all namespaces is forbidden, or "".
	Fallback string
	// PageSize is the number of objects per request, or 0 for the default.
	PageSize int64
}

// Named selects the objects with that name, in whichever namespaces are listed.
func Named(resource, name string) Query {
	return Query{
		Resource: resource,
		Fields:   fields.OneTermEqualSelector("metadata.name", name).String(),
	}
}

// ListError means that the objects of a resource could not be listed.
type ListError struct {
	// Resource is the plural name of the resource.
	Resource string
	Err      error

	// listedNamespace is the fallback namespace if its objects could be listed, and otherwise "".
	listedNamespace string
}

func (e *ListError) Error() string { return fmt.Sprintf("list %s: %v", e.Resource, e.Err) }
func (e *ListError) Unwrap() error { return e.Err }

// objectList is one page of a list, such as a *corev1.PodList.
type objectList interface {
	metav1.ListInterface
	runtime.Object
}

// lister is a typed client for one namespace, such as the result of CoreV1().Pods(namespace).
type lister[L objectList] interface {
	List(context.Context, metav1.ListOptions) (L, error)
}

// Each calls visit with each object that the query selects. list is the List method of a typed
// client. The error is a *ListError, before which some objects may have been visited.
func Each[T any, L objectList](
	ctx context.Context, query Query, list func(context.Context, metav1.ListOptions) (L, error), visit func(*T),
) error {
	listPage := func(ctx context.Context, options metav1.ListOptions) (L, error) {
		options.Limit = cmp.Or(query.PageSize, defaultPageSize)
		options.FieldSelector = query.Fields
		return list(ctx, options)
	}

	for object, err := range cluster.Items[T](ctx, listPage) {
		if err != nil {
			return &ListError{Resource: query.Resource, Err: err}
		}
		visit(object)
	}
	return nil
}

// All is like Each, but returns the objects. With an error, it returns those that were read before it.
func All[T any, L objectList](
	ctx context.Context, query Query, list func(context.Context, metav1.ListOptions) (L, error),
) ([]*T, error) {
	var objects []*T
	err := Each(ctx, query, list, func(object *T) { objects = append(objects, object) })
	return objects, err
}

// EachIn is like Each for the objects of all namespaces. If listing them is forbidden, it visits the
// objects of query.Fallback instead, but still returns the error. ErrIn tells whether that error
// concerns a particular namespace.
func EachIn[T any, L objectList, C lister[L]](
	ctx context.Context, query Query, clientFor func(namespace string) C, visit func(*T),
) error {
	err := Each(ctx, query, clientFor(metav1.NamespaceAll).List, visit)
	listErr, failed := errors.AsType[*ListError](err)
	if !failed || !apierrors.IsForbidden(err) || query.Fallback == "" {
		return err
	}

	fallbackErr := Each(ctx, query, clientFor(query.Fallback).List, visit)
	if fallbackErr == nil {
		listErr.listedNamespace = query.Fallback
	}
	return listErr
}

// ErrIn returns nil if the objects of the namespace were listed despite err, which is an error of
// EachIn. Otherwise it returns err. The namespace "" stands for all namespaces.
func ErrIn(namespace string, err error) error {
	listErr, ok := errors.AsType[*ListError](err)
	if ok && namespace != "" && listErr.listedNamespace == namespace {
		return nil
	}
	return err
}
