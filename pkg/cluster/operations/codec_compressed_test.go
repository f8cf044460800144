package operations

import (
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	coordinationv1 "k8s.io/api/coordination/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// The file is only decoded, because another version of Go may compress the same request differently.
func TestStoredCompressedRequestIsRead(t *testing.T) {
	want := full().Request
	want.Parameters["long"] = strings.Repeat("0123456789", 2000)
	stored, err := os.ReadFile("testdata/compressed-v1.json")
	if err != nil {
		t.Fatal(err)
	}

	got, err := (Reader{}).decode(string(stored), leaseUID)
	if err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(got.Request, want) {
		t.Errorf("got the request %v, want %v", got.Request, want)
	}
}

func TestOnlyAReaderWithALimitOmitsALongRequest(t *testing.T) {
	op := full()
	op.Request.Parameters["long"] = strings.Repeat("0", maxRequestBytes-4096)
	text, err := Encode(op, leaseUID)
	if err != nil {
		t.Fatal(err)
	}
	leases := []*coordinationv1.Lease{{
		UID:         leaseUID,
		Labels:      names{driver: op.Driver, node: op.Node}.labels(),
		Annotations: map[string]string{wellknown.AnnOperation: text}}}

	inSidecar, err := names{driver: op.Driver, node: op.Node}.decode(leases[0])
	if err != nil || !proto.Equal(inSidecar.Request, op.Request) {
		t.Errorf("the sidecar doesn't get the whole request: %v", err)
	}
	if released := (Reader{}).RecordsOf(leases)[0]; released.Err != nil || !proto.Equal(released.Operation.Request, op.Request) {
		t.Errorf("RecordsOf doesn't return the whole request: %v", released.Err)
	}

	limited := Reader{MaxRequestBytes: 256 << 10}.RecordsOf(leases)[0]
	if limited.Err != nil || !limited.RequestOmitted || limited.Operation.Claim != op.Claim {
		t.Errorf("want the operation without its request, got %v and RequestOmitted %t", limited.Err, limited.RequestOmitted)
	}
}
