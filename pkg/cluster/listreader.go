package cluster

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/pager"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/protolist"
)

// These limit a page of a list whose objects are trimmed as they arrive. They protect the API
// server and etcd, which hold the whole page in memory.
const (
	largePageBytes = 16 << 20
	// largePageItems matters if the objects of a page are much larger than those of the one before.
	largePageItems = 20_000
)

// protobufObject is an object of a built-in resource.
type protobufObject interface {
	runtime.Object
	metav1.ObjectMetaAccessor
	Unmarshal(data []byte) error
}

// listReader lists a resource for a Cache, and trims each object to its stored form as it arrives. If
// they were decoded at once, as in client-go, 5,000 volumes with their claims would take 100 MiB.
type listReader struct {
	client   rest.Interface
	resource string
	example  protobufObject
	// ignoresManagedFields, if set, reports whether the cache has no use for the managed fields of an object.
	ignoresManagedFields func(obj any) bool
	// canFallBack is true while a streaming list can replace this one, so that the limits of a first
	// list apply.
	canFallBack bool
}

// largePages returns the function that reads the pages of one list. The first page shows how large
// the objects are, and the others have about largePageBytes. For each page, etcd counts all
// remaining keys, so with small pages the time of a list grows with the square of its length.
func (l *listReader) largePages(c *Cache) pager.ListPageFunc {
	limit := pageSize
	return func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		options.Limit = int64(limit)
		page, itemBytes, err := l.list(ctx, c, options)
		limit = pageSize
		if itemBytes > 0 {
			limit = min(max(largePageBytes/itemBytes, pageSize), largePageItems)
		}
		return page, err
	}
}

// list returns one page of trimmed objects, and the mean encoded size of an item. That size is zero
// if the response had to be decoded at once, which keeps the next page small.
func (l *listReader) list(
	ctx context.Context, c *Cache, options metav1.ListOptions,
) (list runtime.Object, itemBytes int, err error) {
	if l.canFallBack {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, firstListTimeout)
		defer cancel()
	}

	stream, err := l.client.Get().Resource(l.resource).VersionedParams(&options, scheme.ParameterCodec).Stream(ctx)
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = stream.Close() }()
	if list, itemBytes, err = l.read(c, bufio.NewReader(stream)); err != nil {
		return nil, 0, fmt.Errorf("read the list of %s: %w", l.resource, err)
	}
	return list, itemBytes, nil
}

// readAtOnce reads a list that is not in protobuf, given the kind of its items. A proxy may respond
// in JSON, and may leave out the kind, which client-go accepts too.
func readAtOnce(c *Cache, body io.Reader, item schema.GroupVersionKind) (runtime.Object, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}
	whole, err := scheme.Scheme.New(item.GroupVersion().WithKind(item.Kind + "List"))
	if err != nil {
		return nil, err
	}
	if err := runtime.DecodeInto(scheme.Codecs.UniversalDeserializer(), data, whole); err != nil {
		return nil, err
	}

	// Any JSON object, such as a proxy's error message, would pass for an empty list without a kind.
	hasKind := whole.GetObjectKind().GroupVersionKind().Kind != ""
	if version, _ := meta.NewAccessor().ResourceVersion(whole); version == "" && !hasKind {
		return nil, errors.New("the response has neither a kind nor a resource version")
	}
	return c.trimList(whole)
}

func (l *listReader) read(c *Cache, body *bufio.Reader) (_ runtime.Object, itemBytes int, _ error) {
	kinds, _, err := scheme.Scheme.ObjectKinds(l.example)
	if err != nil {
		return nil, 0, err
	}
	if !protolist.IsProtobuf(body) {
		var whole io.Reader = body
		if l.canFallBack {
			whole = http.MaxBytesReader(nil, io.NopCloser(body), firstListJSONBytes)
		}
		list, err := readAtOnce(c, whole, kinds[0])
		return list, 0, err
	}

	list := &internalversion.List{}
	size := 0
	count := 0
	list.ListMeta, err = protolist.Read(body, kinds[0], func(data []byte) error {
		size += len(data)
		count++
		item, err := l.decodeItem(data)
		if err != nil {
			return err
		}
		return c.addTrimmed(list, item)
	})
	return list, size / max(count, 1), err
}
