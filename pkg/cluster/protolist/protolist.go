// Package protolist reads a list that the API server sends in protobuf, one item at a time.
// client-go decodes a response in one step, and so holds all of it in memory more than once.
package protolist

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// magic begins each response in protobuf. A runtime.Unknown follows, which wraps the list.
const magic = "k8s\x00"

// These are protobuf field numbers. The first two are in runtime.Unknown, and the others in every list.
const (
	fieldTypeMeta = 1
	fieldWrapped  = 2
	fieldListMeta = 1
	fieldItem     = 2
)

// IsProtobuf reports whether Read applies to a response, without consuming it. A proxy may respond
// in JSON.
func IsProtobuf(body *bufio.Reader) bool {
	start, _ := body.Peek(len(magic))
	return string(start) == magic
}

// Read calls visit with each encoded item of a list, whose items must have the given kind. visit must
// keep no reference to its argument. If Read returns an error, the caller must discard the items.
func Read(
	body *bufio.Reader, itemKind schema.GroupVersionKind, visit func(data []byte) error,
) (metav1.ListMeta, error) {
	var (
		typeMeta runtime.TypeMeta
		listMeta metav1.ListMeta
		hasList  bool
	)
	_, _ = body.Discard(len(magic)) // IsProtobuf has put it into the buffer.
	err := eachField(body, func(number uint64, value io.Reader) (err error) {
		switch {
		case number == fieldTypeMeta:
			data, err := io.ReadAll(value)
			return errors.Join(err, typeMeta.Unmarshal(data))
		case number == fieldWrapped && hasList:
			return errors.New("the response has more than one list")
		case number == fieldWrapped:
			hasList = true
			listMeta, err = readWrapped(value, visit)
		}
		return err
	})

	switch {
	case err != nil: // The first error is the one to report.
	case listMeta.ResourceVersion == "":
		err = io.ErrUnexpectedEOF // A truncated response must not pass for an empty list.
	case typeMeta.APIVersion != itemKind.GroupVersion().String(), typeMeta.Kind != itemKind.Kind+"List":
		// Protobuf has no field names, so most lists of another kind would decode without an error.
		err = fmt.Errorf("unexpected kind %q in version %q", typeMeta.Kind, typeMeta.APIVersion)
	}
	return listMeta, err
}

// readWrapped reads the list inside the runtime.Unknown, and calls visit with each item.
func readWrapped(wrapped io.Reader, visit func(data []byte) error) (listMeta metav1.ListMeta, err error) {
	var data bytes.Buffer
	err = eachField(bufio.NewReader(wrapped), func(number uint64, value io.Reader) error {
		data.Reset()
		if _, err := data.ReadFrom(value); err != nil {
			return err
		}
		switch number {
		case fieldListMeta:
			return listMeta.Unmarshal(data.Bytes())
		case fieldItem:
			return visit(data.Bytes())
		}
		return nil
	})
	return listMeta, err
}

// eachField calls read with each field of a protobuf message whose fields are all length-delimited.
// It returns an error if the message ends within a field.
func eachField(message *bufio.Reader, read func(number uint64, value io.Reader) error) error {
	for {
		number, value, err := nextField(message)
		if value == nil {
			return err // err is nil at the end of the message.
		}
		if err := read(number, value); err != nil {
			return err
		}
		// Skip what read has left of the value. If bytes are missing, the message is truncated.
		if _, err := io.Copy(io.Discard, value); err != nil {
			return err
		}
		if value.N > 0 {
			return io.ErrUnexpectedEOF
		}
	}
}

// nextField reads the header of a field, and returns a reader for its value. That reader is nil at
// the end of the message, and after an error.
func nextField(message *bufio.Reader) (number uint64, value *io.LimitedReader, err error) {
	// The low bits of a tag are the wire type, and the other bits are the field number.
	const (
		typeBits       = 3
		typeWithLength = 2
	)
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
		// The field isn't length-delimited, or its number or length is out of range.
		return 0, nil, fmt.Errorf("unexpected protobuf tag %d with length %d", tag, length)
	}
	return tag >> typeBits, &io.LimitedReader{R: message, N: int64(length)}, nil
}
