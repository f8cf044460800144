package operations

import (
	"reflect"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// encoding caches the JSON text of an operation. Encoding the same request again would take almost
// half of the CPU time of each retry of CreateVolume. An encoding is never modified.
type encoding struct {
	op   Operation
	text string
}

// lastEncoding returns the cached encoding of the claim's operation, or nil if there is none.
func (s *Store) lastEncoding(claim types.UID) *encoding {
	s.mu.Lock()
	defer s.unlock()
	if e := s.entries[claim]; e != nil {
		return e.encoded
	}
	return nil
}

// update returns the encoding of op, which is e itself if nothing has changed. e may be nil.
func (e *encoding) update(op Operation) (*encoding, error) {
	op.Progress = provisioning.Progress{} // The progress isn't part of the JSON text.
	// A request is never modified, so comparing the pointers saves a deep comparison of the requests.
	if e != nil && e.op.Request == op.Request && reflect.DeepEqual(&e.op, &op) {
		return e, nil
	}

	text, err := Encode(op, placeholderUID)
	if err != nil {
		return nil, err
	}
	return &encoding{op: op, text: text}, nil
}
