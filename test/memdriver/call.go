package memdriver

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Call is the record of one call. Copies share its messages, which are read-only.
type Call struct {
	// Seq is the number of the call, from 1, in the order in which calls start.
	Seq int
	// Method is the short name of the method, such as "CreateVolume".
	Method string
	// Key is the name of the volume or snapshot for creations, and its ID for other calls. Empty if the call concerns
	// neither.
	Key string
	// Request is a copy of the request without the values of secrets, unless Config.RecordSecrets is set.
	Request proto.Message
	// SecretKeys are the keys of the secrets in the request, sorted.
	SecretKeys []string
	// Metadata is the gRPC metadata of the request.
	Metadata metadata.MD
	// Answer is the response. Nil for an error and while the call is in flight.
	Answer proto.Message
	// Code is the status code. If the caller canceled the call, it is Canceled or DeadlineExceeded.
	Code codes.Code
	// Message is the error message.
	Message string
	// Worked is true if the driver did the work of the call, whatever the response was.
	Worked bool
	// Begin and End are the start and end times. End is zero while the call is in flight.
	Begin, End time.Time
	// Overlaps are the numbers of the calls with the same key that were in flight when this call started.
	Overlaps []int
}

// Ended reports whether the call has ended.
func (c Call) Ended() bool { return !c.End.IsZero() }

// Create returns the request of a CreateVolume call, nil for other calls.
func (c Call) Create() *csi.CreateVolumeRequest {
	request, _ := c.Request.(*csi.CreateVolumeRequest)
	return request
}

// Delete returns the request of a DeleteVolume call, nil for other calls.
func (c Call) Delete() *csi.DeleteVolumeRequest {
	request, _ := c.Request.(*csi.DeleteVolumeRequest)
	return request
}

// VolumeID returns the volume ID in the response of a CreateVolume call, or an empty string.
func (c Call) VolumeID() string {
	response, _ := c.Answer.(*csi.CreateVolumeResponse)
	return response.GetVolume().GetVolumeId()
}

// String returns a summary of the call on one line.
func (c Call) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%-14s %s", c.Method, c.Key)
	if request := c.Create(); request != nil {
		fmt.Fprintf(&b, "  %s", size(request.GetCapacityRange().GetRequiredBytes()))
	}
	if len(c.SecretKeys) > 0 {
		fmt.Fprintf(&b, "  secrets %s", strings.Join(c.SecretKeys, ","))
	}
	switch {
	case !c.Ended():
		b.WriteString("  running")
		return b.String()
	case c.Code != codes.OK:
		fmt.Fprintf(&b, "  → %s: %s", c.Code, c.Message)
	default:
		b.WriteString("  → " + c.gist())
	}
	fmt.Fprintf(&b, "  (%s)", c.End.Sub(c.Begin).Round(time.Millisecond))
	if len(c.Overlaps) > 0 {
		fmt.Fprintf(&b, "  overlaps %v", c.Overlaps)
	}
	return b.String()
}

func (c Call) gist() string {
	switch answer := c.Answer.(type) {
	case *csi.CreateVolumeResponse:
		volume := answer.GetVolume()
		words := []string{volume.GetVolumeId(), size(volume.GetCapacityBytes())}
		for _, topology := range volume.GetAccessibleTopology() {
			words = append(words, "in "+segmentKey(topology.GetSegments()))
		}
		return strings.Join(words, " ")
	case *csi.GetCapacityResponse:
		return size(answer.GetAvailableCapacity())
	case *csi.GetPluginInfoResponse:
		return answer.GetName()
	case *csi.CreateSnapshotResponse:
		return answer.GetSnapshot().GetSnapshotId()
	}
	return "OK"
}

// MarshalJSON encodes the messages in the JSON form of protobuf.
func (c Call) MarshalJSON() ([]byte, error) {
	line := map[string]any{
		"seq": c.Seq, "method": c.Method, "key": c.Key, "code": c.Code.String(), "worked": c.Worked,
		"begin": c.Begin.UTC().Format(time.RFC3339Nano), "end": c.End.UTC().Format(time.RFC3339Nano),
	}
	for name, message := range map[string]proto.Message{"request": c.Request, "answer": c.Answer} {
		if message == nil {
			continue
		}
		text, err := protojson.Marshal(message)
		if err != nil {
			return nil, fmt.Errorf("%s of call %d: %w", name, c.Seq, err)
		}
		line[name] = json.RawMessage(text)
	}
	if c.Message != "" {
		line["message"] = c.Message
	}
	if len(c.SecretKeys) > 0 {
		line["secretKeys"] = c.SecretKeys
	}
	if len(c.Overlaps) > 0 {
		line["overlaps"] = c.Overlaps
	}
	return json.Marshal(line)
}

// keyOf returns the key of a request, see Call.Key.
func keyOf(request any) string {
	switch r := request.(type) {
	case *csi.CreateVolumeRequest:
		return r.GetName()
	case *csi.CreateSnapshotRequest:
		return r.GetName()
	case *csi.DeleteSnapshotRequest:
		return r.GetSnapshotId()
	case interface{ GetVolumeId() string }:
		return r.GetVolumeId()
	}
	return ""
}

// withoutSecrets returns a copy of the message without the values of secrets, and the keys of the secrets.
func withoutSecrets(message proto.Message) (proto.Message, []string) {
	clean := proto.Clone(message)
	reflected := clean.ProtoReflect()
	field := reflected.Descriptor().Fields().ByName("secrets")
	if field == nil || !field.IsMap() {
		return clean, nil
	}
	keys := map[string]bool{}
	reflected.Get(field).Map().Range(func(key protoreflect.MapKey, _ protoreflect.Value) bool {
		keys[key.String()] = true
		return true
	})
	if len(keys) == 0 {
		return clean, nil
	}
	secrets := reflected.Mutable(field).Map()
	for key := range keys {
		secrets.Set(protoreflect.ValueOfString(key).MapKey(), protoreflect.ValueOfString(""))
	}
	return clean, slices.Sorted(maps.Keys(keys))
}

func size(bytes int64) string {
	for _, unit := range []struct {
		bytes int64
		name  string
	}{{1 << 40, "Ti"}, {1 << 30, "Gi"}, {1 << 20, "Mi"}, {1 << 10, "Ki"}} {
		if bytes >= unit.bytes && bytes%unit.bytes == 0 {
			return fmt.Sprintf("%d%s", bytes/unit.bytes, unit.name)
		}
	}
	return fmt.Sprintf("%dB", bytes)
}
