package cluster

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	"k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/pager"
)

// protobufMagic begins each answer in protobuf. A runtime.Unknown follows, which wraps the list.
const protobufMagic = "k8s\x00"

// Numbers of protobuf fields: of the type and the list in runtime.Unknown, and of the parts of every list.
const (
	fieldTypeMeta = 1
	fieldWrapped  = 2
	fieldListMeta = 1
	fieldItem     = 2
)

// The bounds of a page that is trimmed as it arrives. They protect the API server and etcd, which hold it whole.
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

// listReader lists a resource and trims each object as it arrives. Decoded at once, 5,000 volumes with
// their claims would take 100 MiB.
type listReader struct {
	client   rest.Interface
	resource string
	example  protobufObject
	// ignoresManagedFields, if set, reports whether the cache has no use for the managed fields of an object.
	ignoresManagedFields func(obj any) bool
}

// largePages returns the function that reads the pages of one list. The first page shows how large the objects are, and
// the others have about largePageBytes. For each page etcd counts all keys that remain, so with small pages the time of
// a list grows with the square of its length.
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

// list returns what Cache.trimmedPage would, and the mean size of an item. That is zero if the answer had to be decoded
// at once, so that it must stay small.
func (l *listReader) list(ctx context.Context, c *Cache, options metav1.ListOptions) (list runtime.Object, itemBytes int, err error) {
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

// readAtOnce reads a list that is not in protobuf. A proxy may answer in JSON.
func readAtOnce(c *Cache, body io.Reader) (runtime.Object, error) {
	data, err := io.ReadAll(body)
	if err != nil {
		return nil, err
	}
	whole, err := runtime.Decode(scheme.Codecs.UniversalDeserializer(), data)
	if err != nil {
		return nil, err
	}
	return c.trimList(whole)
}

func (l *listReader) read(c *Cache, body *bufio.Reader) (_ runtime.Object, itemBytes int, _ error) {
	if magic, _ := body.Peek(len(protobufMagic)); string(magic) != protobufMagic {
		list, err := readAtOnce(c, body)
		return list, 0, err
	}
	_, _ = body.Discard(len(protobufMagic)) // it is in the buffer
	var kind runtime.TypeMeta
	list, size := &internalversion.List{}, 0
	err := eachField(body, func(number uint64, value io.Reader) (err error) {
		switch number {
		case fieldTypeMeta:
			data, err := io.ReadAll(value)
			return errors.Join(err, kind.Unmarshal(data))
		case fieldWrapped:
			list, size, err = l.readWrapped(c, value)
		}
		return err
	})
	switch {
	case err != nil:
	case list.ResourceVersion == "":
		err = io.ErrUnexpectedEOF // it must not be taken for an empty list
	case !l.isListType(kind):
		err = fmt.Errorf("unexpected kind %q in version %q", kind.Kind, kind.APIVersion)
	}
	if len(list.Items) > 0 {
		itemBytes = size / len(list.Items)
	}
	return list, itemBytes, err
}

// isListType reports whether the type is the list of the resource. Protobuf would decode most other lists as this one too.
func (l *listReader) isListType(t runtime.TypeMeta) bool {
	kinds, _, err := scheme.Scheme.ObjectKinds(l.example)
	return err == nil && t.APIVersion == kinds[0].GroupVersion().String() && t.Kind == kinds[0].Kind+"List"
}

// readWrapped reads the list itself, and returns it with its size in bytes.
func (l *listReader) readWrapped(c *Cache, wrapped io.Reader) (list *internalversion.List, size int, err error) {
	list = &internalversion.List{}
	var data bytes.Buffer
	err = eachField(bufio.NewReader(wrapped), func(number uint64, value io.Reader) error {
		data.Reset()
		if _, err := data.ReadFrom(value); err != nil {
			return err
		}
		size += data.Len()
		return l.addField(c, list, number, data.Bytes())
	})
	return list, size, err
}

// addField decodes a field of the list. It keeps no reference to data.
func (l *listReader) addField(c *Cache, list *internalversion.List, number uint64, data []byte) error {
	switch number {
	case fieldListMeta:
		return list.ListMeta.Unmarshal(data)
	case fieldItem:
		item, err := l.decodeItem(data)
		if err != nil {
			return err
		}
		return c.addTrimmed(list, item)
	}
	return nil
}

// eachField calls read with each field of a protobuf message whose fields all have a length. A message that ends
// within a field is an error.
func eachField(message *bufio.Reader, read func(number uint64, value io.Reader) error) error {
	for {
		number, value, err := nextField(message)
		if value == nil {
			return err
		}
		if err := read(number, value); err != nil {
			return err
		}
		if _, err := io.Copy(io.Discard, value); err != nil {
			return err
		}
		if value.N > 0 {
			return io.ErrUnexpectedEOF
		}
	}
}

// nextField begins to read a field. value is nil at the end of the message, and with an error.
func nextField(message *bufio.Reader) (number uint64, value *io.LimitedReader, err error) {
	const typeBits, typeWithLength = 3, 2
	tag, err := binary.ReadUvarint(message)
	if errors.Is(err, io.EOF) {
		return 0, nil, nil
	}
	if err != nil {
		return 0, nil, err
	}
	length, err := binary.ReadUvarint(message)
	switch {
	case errors.Is(err, io.EOF):
		return 0, nil, io.ErrUnexpectedEOF
	case err != nil:
		return 0, nil, err
	case tag&(1<<typeBits-1) != typeWithLength, tag>>typeBits == 0, tag > math.MaxUint32, length > math.MaxInt64:
		return 0, nil, fmt.Errorf("unexpected protobuf tag %d with length %d", tag, length)
	}
	return tag >> typeBits, &io.LimitedReader{R: message, N: int64(length)}, nil
}
