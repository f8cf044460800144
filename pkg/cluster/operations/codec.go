package operations

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/encoding/protojson"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/mountoption"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

const (
	// maxTopologyBytes is the JSON length above which a topology requirement is reduced to one term.
	maxTopologyBytes = 8 << 10
	// compressAbove is the JSON length above which a request is compressed. etcd stores the whole
	// Lease again at each renewal, and a topology requirement makes up most of a large Lease.
	compressAbove = 2 << 10
	// maxBytes limits the JSON of an operation. All annotations of an object share 256 KiB, so this
	// leaves room for the others.
	maxBytes = 240 << 10
	// maxRequestBytes limits the JSON of a decompressed request. By default, a gRPC message has at
	// most 4 MiB, and its JSON may be a few times as long.
	maxRequestBytes = 16 << 20
)

var (
	// errTooLarge means that an operation does not fit into an annotation.
	errTooLarge = errors.New("the operation is too large for an annotation")
	// errLongRequest means that a compressed request expands to more than the limit.
	errLongRequest = errors.New("the request is too long")
	// ErrOtherLease means that the Lease is a copy, for example from a backup, because its operation
	// names another UID. The operation may have ended long ago, or belong to another cluster.
	ErrOtherLease = errors.New("the operation was written into a Lease with another UID")
)

// header holds the fields that every version of the JSON format has.
type header struct {
	Version  int       `json:"version"`
	LeaseUID types.UID `json:"leaseUID"`
}

// wire is version 1 of the JSON format in which an Operation is stored in an annotation of a Lease.
type wire struct {
	header
	Operation
	Secrets secretRefs      `json:"secrets,omitzero"`
	Request json.RawMessage `json:"request,omitempty"`
	// Compressed is the request compressed with gzip. It replaces Request.
	Compressed []byte `json:"requestGzip,omitempty"`
}

// secretRefs is volume.SecretRefs with JSON names.
type secretRefs struct {
	Provisioner       *corev1.SecretReference `json:"provisioner,omitempty"`
	ControllerPublish *corev1.SecretReference `json:"controllerPublish,omitempty"`
	NodeStage         *corev1.SecretReference `json:"nodeStage,omitempty"`
	NodePublish       *corev1.SecretReference `json:"nodePublish,omitempty"`
	ControllerExpand  *corev1.SecretReference `json:"controllerExpand,omitempty"`
	NodeExpand        *corev1.SecretReference `json:"nodeExpand,omitempty"`
	ControllerModify  *corev1.SecretReference `json:"controllerModify,omitempty"`
}

// Encode returns the operation as JSON for the Lease with the given UID. The same operation always
// results in the same text. A long topology requirement is reduced to one term, and mount options lose
// their passwords. Encode fails if the operation is too large for an annotation, or if the request isn't
// valid UTF-8.
func Encode(op Operation, leaseUID types.UID) (string, error) {
	op.PersistentVolume.MountOptions = mountoption.WithoutPasswords(op.PersistentVolume.MountOptions)
	requirement := op.Request.GetAccessibilityRequirements()
	if isLong(requirement) {
		requirement = firstTerm(requirement)
		op.TopologyReduced = true
	}
	request, err := marshalQuickly(op.Request, requirement)
	if err != nil {
		return "", fmt.Errorf("encode the CreateVolume request: %w", err)
	}

	stored := wire{
		Version:   Version,
		LeaseUID:  leaseUID,
		Operation: op,
		Secrets:   secretRefs(op.Secrets),
		Request:   request,
	}
	if len(request) > compressAbove {
		compressed, err := compress(request)
		if err != nil {
			return "", fmt.Errorf("compress the CreateVolume request: %w", err)
		}
		// JSON stores the compressed bytes as Base64. For text that compresses badly, such as keys,
		// the result is longer than the original.
		if base64.StdEncoding.EncodedLen(len(compressed)) < len(request) {
			stored.Request = nil
			stored.Compressed = compressed
		}
	}

	text, err := json.Marshal(stored)
	if err != nil {
		return "", fmt.Errorf("encode the operation: %w", err)
	}
	if len(text) > maxBytes {
		return "", fmt.Errorf("%w: %d bytes, at most %d", errTooLarge, len(text), maxBytes)
	}
	return string(text), nil
}

// isLong reports whether the JSON of the requirement is longer than about maxTopologyBytes. It
// stops as soon as it knows, because a requirement can have two terms for each node.
func isLong(requirement *csi.TopologyRequirement) bool {
	size := 0
	for _, terms := range [][]*csi.Topology{requirement.GetRequisite(), requirement.GetPreferred()} {
		for _, term := range terms {
			size += len(`{"segments":{}}`)
			for key, value := range term.GetSegments() {
				size += len(key) + len(value) + len(`"":"",`)
			}
			if size > maxTopologyBytes {
				return true
			}
		}
	}
	return false
}

// firstTerm returns a requirement with only the first preferred term or, if no term is preferred,
// the first requisite term.
func firstTerm(requirement *csi.TopologyRequirement) *csi.TopologyRequirement {
	terms := requirement.GetPreferred()
	if len(terms) == 0 {
		terms = requirement.GetRequisite()
	}
	return &csi.TopologyRequirement{Requisite: terms[:1], Preferred: terms[:1]}
}

// decode is the reverse of Encode, but omits the Request if it exceeds the Reader's limit. It returns
// ErrOtherLease if the text names another Lease UID.
func (r Reader) decode(text string, leaseUID types.UID) (Operation, error) {
	var h header
	if err := json.Unmarshal([]byte(text), &h); err != nil {
		return Operation{}, fmt.Errorf("the operation is not valid JSON: %w", err)
	}
	switch {
	case h.Version != Version:
		return Operation{}, fmt.Errorf("unknown version %d of the operation, this program supports version %d",
			h.Version, Version)
	case h.LeaseUID != leaseUID:
		return Operation{}, fmt.Errorf("%w: %q, this Lease has %q", ErrOtherLease, h.LeaseUID, leaseUID)
	}

	var stored wire
	if err := unmarshalStrict([]byte(text), &stored); err != nil {
		return Operation{}, fmt.Errorf("decode the operation: %w", err)
	}
	op := stored.Operation
	op.Secrets = volume.SecretRefs(stored.Secrets)

	request := []byte(stored.Request)
	var err error
	if stored.Compressed != nil {
		request, err = decompress(stored.Compressed, cmp.Or(r.MaxRequestBytes, maxRequestBytes))
	}
	if errors.Is(err, errLongRequest) && r.MaxRequestBytes > 0 {
		return op, op.validate() // The Reader's own limit was exceeded, so only the request is left out.
	}
	if err != nil {
		return Operation{}, fmt.Errorf("decompress the CreateVolume request: %w", err)
	}

	if op.Request, err = unmarshalRequest(request); err != nil {
		return Operation{}, fmt.Errorf("decode the CreateVolume request: %w", err)
	}
	return op, op.validate()
}

// validate returns an error that names the required fields that are missing.
func (op Operation) validate() error {
	var errs []error
	for _, field := range []struct {
		name  string
		value string
	}{
		{"driver", op.Driver},
		{"claim.namespace", op.Claim.Namespace},
		{"claim.name", op.Claim.Name},
		{"claim.uid", string(op.Claim.UID)},
		{"class.name", op.Class.Name},
		{"class.uid", string(op.Class.UID)},
		{"volumeName", op.VolumeName},
		{"persistentVolume.provisioner", op.PersistentVolume.Provisioner},
	} {
		if field.value == "" {
			errs = append(errs, fmt.Errorf("the operation has no %s", field.name))
		}
	}

	if op.Request != nil && op.Request.GetName() != op.VolumeName {
		errs = append(errs, fmt.Errorf("the request is for volume %q, the operation for volume %q",
			op.Request.GetName(), op.VolumeName))
	}
	return errors.Join(errs...)
}

// compressors holds idle gzip writers for reuse, because each takes about a megabyte.
var compressors sync.Pool

func compress(text []byte) ([]byte, error) {
	writer, reused := compressors.Get().(*gzip.Writer)
	if !reused {
		writer, _ = gzip.NewWriterLevel(nil, gzip.BestSpeed) // Only an invalid level is an error.
	}
	defer compressors.Put(writer)

	var buffer bytes.Buffer
	writer.Reset(&buffer)
	if _, err := writer.Write(text); err != nil {
		return nil, err
	}
	if err := writer.Close(); err != nil {
		return nil, err
	}
	return buffer.Bytes(), nil
}

func decompress(data []byte, limit int) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return nil, err
	}
	text, err := io.ReadAll(io.LimitReader(r, int64(limit)+1))
	if err != nil {
		return nil, err
	}
	if len(text) > limit {
		return nil, fmt.Errorf("%w: longer than %d bytes", errLongRequest, limit)
	}
	return text, nil
}

// MarshalRequest returns the request as JSON without its secrets and the passwords in its mount flags.
// The same request always results in the same text. It returns an error if a string isn't valid UTF-8.
func MarshalRequest(req *csi.CreateVolumeRequest) ([]byte, error) {
	return marshalRequest(req, req.GetAccessibilityRequirements())
}

func marshalRequest(req *csi.CreateVolumeRequest, requirement *csi.TopologyRequirement) ([]byte, error) {
	text, err := protojson.Marshal(provisioning.WithoutPasswords(provisioning.RequestWith(req, requirement, nil)))
	if err != nil {
		return nil, err
	}
	// protojson varies its white space on purpose, and json.Marshal removes it.
	return json.Marshal(json.RawMessage(text))
}

// marshalQuickly returns the same text as marshalRequest. The requirement is most of a request, and
// encoding/json is several times as fast for it as protojson.
func marshalQuickly(req *csi.CreateVolumeRequest, requirement *csi.TopologyRequirement) ([]byte, error) {
	// The requirement can simply be appended only if protojson would write it after other fields,
	// and write nothing after it.
	isLastOfSeveralFields := requirement != nil && req.GetName() != "" && len(req.GetMutableParameters()) == 0
	if !isLastOfSeveralFields {
		return marshalRequest(req, requirement)
	}

	rest, errRest := marshalRequest(req, nil)
	topology, errTopology := json.Marshal(requirement)
	if err := errors.Join(errRest, errTopology); err != nil {
		return nil, err
	}
	return fmt.Appendf(bytes.TrimSuffix(rest, []byte("}")), `,"accessibilityRequirements":%s}`, topology), nil
}

// unmarshalRequest is the reverse of MarshalRequest. It returns an error for unknown fields.
func unmarshalRequest(text []byte) (*csi.CreateVolumeRequest, error) {
	req := &csi.CreateVolumeRequest{}
	if err := protojson.Unmarshal(text, req); err != nil {
		return nil, err
	}
	if len(req.GetSecrets()) > 0 { // MarshalRequest never writes secrets.
		return nil, errors.New(`unknown field "secrets"`)
	}
	return req, nil
}

// unmarshalStrict rejects unknown fields, because dropping them would change the operation.
func unmarshalStrict(text []byte, into *wire) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	return d.Decode(into)
}
