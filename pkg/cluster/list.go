package cluster

import (
	"context"
	"errors"
	"iter"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/tools/pager"
)

// pageSize is how many objects one request of a paginated list asks for.
const pageSize = 500

// page is the answer to a list request.
type page interface {
	metav1.ListInterface
	runtime.Object
}

// Items iterates over all objects of a resource, given the List method of a typed client. It
// requests the next page only when the caller has consumed the previous one. An error comes with a
// nil object, and ends the sequence.
func Items[T any, L page](
	ctx context.Context, list func(context.Context, metav1.ListOptions) (L, error),
) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		// The pager's EachListItem isn't used, because it reads ahead in a goroutine, where a recovered
		// panic would end the list early without an error.
		pages := pager.ListPager{PageSize: pageSize}
		pages.PageFn = func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
			answer, err := list(ctx, options)
			if err != nil {
				return nil, err
			}
			return yieldPage(answer, yield)
		}
		if _, _, err := pages.List(ctx, metav1.ListOptions{}); err != nil && !errors.Is(err, errStopped) {
			yield(nil, err)
		}
	}
}

// errStopped means that the caller of Items has left its loop.
var errStopped = errors.New("no more items are wanted")

// yieldPage yields the items of a page. It returns an empty page with the same continue token, so
// that the pager goes on without accumulating the items.
func yieldPage[T any](answer page, yield func(*T, error) bool) (runtime.Object, error) {
	err := meta.EachListItem(answer, func(item runtime.Object) error {
		if !yield(any(item).(*T), nil) {
			return errStopped
		}
		return nil
	})
	return &metav1.List{Continue: answer.GetContinue()}, err
}
