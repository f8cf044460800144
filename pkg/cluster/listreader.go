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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/protolist"
)

// These limit a page of a list whose objects are trimmed as they arrive. They protect the API
// server and etcd, which hold the whole page in memory.
const (
	targetPageBytes = 16 << 20
	// maxPageItems limits a page whose objects turn out much larger than those of the previous page.
	maxPageItems = 20_000
)

// protobufObject is an object of a built-in resource.
type protobufObject interface {
	runtime.Object
	metav1.ObjectMetaAccessor
	Unmarshal(data []byte) error
}

// listReader lists a resource for a Cache, and trims each object to its stored form as it arrives.
// client-go decodes a whole response at once, which takes 100 MiB for 5,000 volumes and their claims.
type listReader struct {
	client   rest.Interface
	resource string
	example  protobufObject
	// ignoresManagedFields, if set, reports whether the cache has no use for the managed fields of an object.
	ignoresManagedFields func(obj any) bool
	// canFallBack is true during Cache.tryPlainList, whose list a streaming list can replace if it
	// fails. Only then do the limits in plainlist.go apply.
	canFallBack bool
}

// pageReader returns the function that reads the pages of one list. The first page shows how large
// the objects are, and later pages are sized to about targetPageBytes. Large pages are faster,
// because etcd counts all remaining keys for each page. With small pages, the time of a list would
// grow with the square of its length.
func (l *listReader) pageReader(c *Cache) pager.ListPageFunc {
	limit := pageSize
	return func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		options.Limit = int64(limit)
		page, itemBytes, err := l.list(ctx, c, options)
		limit = pageSize
		if itemBytes > 0 {
			limit = min(max(targetPageBytes/itemBytes, pageSize), maxPageItems)
		}
		return page, err
	}
}

// list returns one page of trimmed objects, and the mean encoded size of an item. The size is zero
// if the response wasn't in protobuf and had to be decoded at once. The next page then stays small.
func (l *listReader) list(
	ctx context.Context, c *Cache, options metav1.ListOptions,
) (list runtime.Object, itemBytes int, err error) {
	options = c.selection.applyTo(options)
	request := l.client.Get().Resource(l.resource).VersionedParams(&options, scheme.ParameterCodec)
	if l.canFallBack {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, plainListTimeout)
		defer cancel()
		request.MaxRetries(plainListRetries)
	}

	stream, err := request.Stream(ctx)
	if err != nil {
		return nil, 0, err
	}
	defer func() { _ = stream.Close() }()
	if list, itemBytes, err = l.read(c, bufio.NewReader(stream)); err != nil {
		return nil, 0, fmt.Errorf("read the list of %s: %w", l.resource, err)
	}
	if l.canFallBack {
		err = checkNotOlder(list, c.LastSyncResourceVersion())
	}
	return list, itemBytes, err
}

// readAtOnce reads a list that is not in protobuf, because a proxy has responded in JSON. Like
// client-go, it accepts a list that doesn't state its kind.
func readAtOnce(c *Cache, body io.Reader, itemKind schema.GroupVersionKind) (runtime.Object, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}
	whole, err := scheme.Scheme.New(itemKind.GroupVersion().WithKind(itemKind.Kind + "List"))
	if err != nil {
		return nil, err
	}
	if err := runtime.DecodeInto(scheme.Codecs.UniversalDeserializer(), data, whole); err != nil {
		return nil, err
	}

	// Without this check, any JSON object, such as a proxy's error, would pass for an empty list.
	hasKind := whole.GetObjectKind().GroupVersionKind().Kind != ""
	if version, _ := meta.NewAccessor().ResourceVersion(whole); version == "" && !hasKind {
		return nil, errors.New("the response has neither a kind nor a resource version")
	}
	return c.trimList(whole)
}

// read decodes and trims the response to a list request. Its results are those of list.
func (l *listReader) read(c *Cache, body *bufio.Reader) (_ runtime.Object, itemBytes int, _ error) {
	kinds, _, err := scheme.Scheme.ObjectKinds(l.example)
	if err != nil {
		return nil, 0, err
	}
	if !protolist.IsProtobuf(body) {
		var jsonBody io.Reader = body
		if l.canFallBack {
			jsonBody = http.MaxBytesReader(nil, io.NopCloser(body), plainListJSONBytes)
		}
		list, err := readAtOnce(c, jsonBody, kinds[0])
		return list, 0, err
	}

	list := &internalversion.List{}
	totalBytes := 0
	count := 0
	list.ListMeta, err = protolist.Read(body, kinds[0], func(data []byte) error {
		totalBytes += len(data)
		count++
		item, err := l.decodeItem(data)
		if err != nil {
			return err
		}
		return c.addTrimmed(list, item)
	})
	return list, totalBytes / max(count, 1), err
}
