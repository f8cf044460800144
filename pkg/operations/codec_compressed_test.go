package operations

import (
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
)

// The file is only decoded, because another version of Go may compress the same request differently.
func TestStoredCompressedRequestIsRead(t *testing.T) {
	want := full().Request
	want.Parameters["long"] = strings.Repeat("0123456789", 2000)
	stored, err := os.ReadFile("testdata/compressed-v1.json")
	if err != nil {
		t.Fatal(err)
	}

	got, err := Decode(string(stored), leaseUID)
	if err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(got.Request, want) {
		t.Errorf("got the request %v, want %v", got.Request, want)
	}
}
