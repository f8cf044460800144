package nodecleanup

import (
	"context"
	"fmt"
	"slices"

	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/validate/content"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// nodeReader asks the API server whether nodes exist and run the driver. It sends each request once
// and remembers the result, even an error. There is no watch, because few nodes are ever read.
type nodeReader struct {
	client kubernetes.Interface
	driver string
	// results is keyed by the name of a node or by a nodeQuery.
	results map[any]nodeResult
}

type nodeResult struct {
	state nodeState
	err   error
}

func (c *Controller) newNodeReader() *nodeReader {
	return &nodeReader{client: c.cfg.Client, driver: c.cfg.Driver, results: map[any]nodeResult{}}
}

// stateOf returns the state of the node of that name.
func (r *nodeReader) stateOf(ctx context.Context, name string) (nodeState, error) {
	return r.once(name, func() (nodeState, error) { return r.get(ctx, name) })
}

// anyOf returns serving if any Node matches one of the queries, even if that Node doesn't run the
// driver. It returns gone if no Node matches.
func (r *nodeReader) anyOf(ctx context.Context, queries []nodeQuery) (nodeState, error) {
	for _, q := range queries {
		if state, err := r.once(q, func() (nodeState, error) { return r.list(ctx, q) }); err != nil || state != gone {
			return state, err
		}
	}
	return gone, nil
}

// once returns the cached result for key, or calls read.
func (r *nodeReader) once(key any, read func() (nodeState, error)) (nodeState, error) {
	known, ok := r.results[key]
	if !ok {
		known.state, known.err = read()
		r.results[key] = known
	}
	return known.state, known.err
}

// get reads the Node and its CSINode. With an error it returns serving, which causes no cleanup.
func (r *nodeReader) get(ctx context.Context, node string) (nodeState, error) {
	if len(content.IsPathSegmentName(node)) > 0 {
		return gone, nil // No object can have this name, and the client would refuse it.
	}

	_, err := r.client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return gone, nil
	case err != nil:
		return serving, fmt.Errorf("read node %q: %w", node, err)
	}

	csiNode, err := r.client.StorageV1().CSINodes().Get(ctx, node, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return driverless, nil
	case err != nil:
		return serving, fmt.Errorf("read CSINode %q: %w", node, err)
	}
	if slices.ContainsFunc(csiNode.Spec.Drivers, func(d storagev1.CSINodeDriver) bool { return d.Name == r.driver }) {
		return serving, nil
	}
	return driverless, nil
}

// list returns serving if any Node matches the query, and gone if none does.
func (r *nodeReader) list(ctx context.Context, q nodeQuery) (nodeState, error) {
	options := metav1.ListOptions{LabelSelector: q.labels, FieldSelector: q.fields, Limit: 1}
	for {
		page, err := r.client.CoreV1().Nodes().List(ctx, options)
		switch {
		case err != nil:
			return serving, fmt.Errorf("list nodes with labels %q and fields %q: %w", q.labels, q.fields, err)
		case len(page.Items) > 0:
			return serving, nil
		case page.Continue == "":
			return gone, nil
		}
		options.Continue = page.Continue // An empty page may be followed by one with a match.
	}
}
