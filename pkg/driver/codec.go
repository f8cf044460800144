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
	// fieldRequirements is the field accessibility_requirements of csi.CreateVolumeRequest.
	fieldRequirements protoreflect.FieldNumber = 7
	// shareFrom is the size in bytes from which encoded requirements are sent without a copy.
	shareFrom = 4 << 10
)

// codec is the codec of gRPC with two additions. It does not copy accessibility requirements that package topology has encoded: in a large
// cluster they have hundreds of kilobytes, the same for all calls in flight. And it records in the exchange that a response is garbled.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{CodecV2: encoding.GetCodecV2("proto")} }

// Marshal encodes a message. The result shares memory with encoded requirements, which must never change.
func (c codec) Marshal(message any) (mem.BufferSlice, error) {
	create, ok := message.(*csi.CreateVolumeRequest)
	if !ok {
		return c.CodecV2.Marshal(message)
	}
	shared := encodedRequirements(create.GetAccessibilityRequirements())
	if len(shared) < shareFrom {
		return c.CodecV2.Marshal(message)
	}
	rest, err := proto.Marshal(withoutRequirements(create))
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", message, err)
	}
	// The order of the fields in a message does not matter.
	rest = protowire.AppendTag(rest, fieldRequirements, protowire.BytesType)
	rest = protowire.AppendVarint(rest, uint64(len(shared)))
	return mem.BufferSlice{mem.SliceBuffer(rest), mem.SliceBuffer(shared)}, nil
}

// Unmarshal decodes a message.
func (c codec) Unmarshal(data mem.BufferSlice, message any) error {
	r, ok := message.(*recordedReply)
	if !ok {
		return c.CodecV2.Unmarshal(data, message)
	}
	err := c.CodecV2.Unmarshal(data, r.reply)
	r.exchange.garbled.Store(err != nil)
	return err
}

// encodedRequirements returns requirements that package topology has encoded, nil for all others.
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
