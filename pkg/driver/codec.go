package driver

import (
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the codec that newCodec wraps
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

const (
	// fieldRequirements is the number of accessibility_requirements in csi.CreateVolumeRequest.
	fieldRequirements protoreflect.FieldNumber = 7
	// minSharedBytes is the smallest size at which encoded requirements are sent without a copy.
	minSharedBytes = 4 << 10
)

// codec is gRPC's protobuf codec with two additions:
//   - If package topology has already encoded the accessibility requirements of a CreateVolume
//     request, codec doesn't copy them. They can take hundreds of kilobytes, and calls share them.
//   - It records a response that can't be decoded, so that gRPC's error isn't taken for the driver's.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{CodecV2: encoding.GetCodecV2("proto")} }

// Marshal encodes a message. The result may share memory with the requirements, which must not change.
func (c codec) Marshal(message any) (mem.BufferSlice, error) {
	create, ok := message.(*csi.CreateVolumeRequest)
	if !ok {
		return c.CodecV2.Marshal(message)
	}
	shared := encodedRequirements(create.GetAccessibilityRequirements())
	if len(shared) < minSharedBytes {
		return c.CodecV2.Marshal(message)
	}

	rest, err := proto.Marshal(withoutRequirements(create))
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", message, err)
	}
	// The order of fields in a message doesn't matter, so the requirements can follow the rest.
	rest = protowire.AppendTag(rest, fieldRequirements, protowire.BytesType)
	rest = protowire.AppendVarint(rest, uint64(len(shared)))
	return mem.BufferSlice{mem.SliceBuffer(rest), mem.SliceBuffer(shared)}, nil
}

// Unmarshal decodes a response. If it gets a recordedReply, it also records whether decoding failed.
func (c codec) Unmarshal(data mem.BufferSlice, message any) error {
	recorded, ok := message.(*recordedReply)
	if !ok {
		return c.CodecV2.Unmarshal(data, message)
	}
	err := c.CodecV2.Unmarshal(data, recorded.reply)
	recorded.exchange.garbled.Store(err != nil)
	return err
}

// encodedRequirements returns the wire format of requirements that package topology has encoded in
// advance, and nil for other requirements. That package stores the bytes as the unknown fields of an
// otherwise empty message.
func encodedRequirements(r *csi.TopologyRequirement) []byte {
	if len(r.GetRequisite()) > 0 || len(r.GetPreferred()) > 0 {
		return nil
	}
	return r.ProtoReflect().GetUnknown()
}

// withoutRequirements returns a shallow copy of the request without accessibility requirements.
func withoutRequirements(create *csi.CreateVolumeRequest) proto.Message {
	from := create.ProtoReflect()
	rest := from.New()
	from.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		if field.Number() != fieldRequirements {
			rest.Set(field, value)
		}
		return true
	})
	rest.SetUnknown(from.GetUnknown())
	return rest.Interface()
}
