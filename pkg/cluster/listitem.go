package cluster

import (
	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// These are the protobuf field numbers of an object's metadata, and of the managedFields within it.
const (
	fieldMetadata      = 1
	fieldManagedFields = 17
)

// decodeItem decodes one item of a protobuf list. It skips the managedFields if the cache would drop
// them anyway. In a large cluster, decoding them takes about an eighth of the CPU time at startup.
func (l *listReader) decodeItem(data []byte) (protobufObject, error) {
	if l.ignoresManagedFields != nil {
		item := l.newItem()
		if err := unmarshalWithoutManagedFields(data, item); err != nil {
			return nil, err
		}
		if l.ignoresManagedFields(item) {
			return item, nil
		}
	}

	// The cache may need the managedFields of this item, so all of it is decoded.
	item := l.newItem()
	return item, item.Unmarshal(data)
}

func (l *listReader) newItem() protobufObject {
	return l.example.DeepCopyObject().(protobufObject) //nolint:forcetypeassert // A copy has the same type.
}

// unmarshalWithoutManagedFields decodes an object one field at a time, and skips
// metadata.managedFields. That works because Unmarshal adds to the fields that are already set.
func unmarshalWithoutManagedFields(data []byte, into protobufObject) error {
	meta := into.GetObjectMeta().(*metav1.ObjectMeta) //nolint:forcetypeassert // Built-in resources embed this type.
	return splitFields(data, func(number protowire.Number, field []byte) error {
		_, wireType, tagSize := protowire.ConsumeTag(field)
		if number != fieldMetadata || wireType != protowire.BytesType {
			return into.Unmarshal(field)
		}
		metadata, _ := protowire.ConsumeBytes(field[tagSize:]) // splitFields has checked the length.
		return splitFields(metadata, func(number protowire.Number, field []byte) error {
			if number == fieldManagedFields {
				return nil
			}
			return meta.Unmarshal(field)
		})
	})
}

// splitFields calls read with each field of a protobuf message, including its tag.
func splitFields(message []byte, read func(number protowire.Number, field []byte) error) error {
	for len(message) > 0 {
		number, _, size := protowire.ConsumeField(message)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if err := read(number, message[:size]); err != nil {
			return err
		}
		message = message[size:]
	}
	return nil
}
