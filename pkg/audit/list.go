package audit

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// VolumeLister is the driver's ListVolumes (CSI specification, section "ListVolumes").
type VolumeLister interface {
	ListVolumes(ctx context.Context, req *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error)
}

const (
	// pageSize is how many volumes one request asks for. A driver may return fewer, or all.
	pageSize = 500
	// maxRestarts is how many times the list of volumes is read from its beginning, if the driver refuses tokens.
	maxRestarts = 3
)

// errTokenExpired: the driver has answered ABORTED to a token. The CSI specification asks for reading the list from its beginning then.
var errTokenExpired = errors.New("the driver refuses the token of its ListVolumes response")

// eachVolume calls f with every volume that the driver lists.
func eachVolume(ctx context.Context, lister VolumeLister, f func(*csi.Volume)) error {
	token := ""
	for {
		page, err := lister.ListVolumes(ctx, &csi.ListVolumesRequest{MaxEntries: pageSize, StartingToken: token})
		switch {
		case err != nil && token != "" && status.Code(err) == codes.Aborted:
			return fmt.Errorf("%w: %w", errTokenExpired, err)
		case err != nil:
			return fmt.Errorf("list the driver's volumes: %w", err)
		}
		for _, entry := range page.GetEntries() {
			f(entry.GetVolume())
		}
		next := page.GetNextToken()
		switch next {
		case "":
			return nil
		case token:
			return fmt.Errorf("list the driver's volumes: the driver returns the token %q twice in a row", token)
		}
		token = next
	}
}

// claimIn returns the claim whose volume name the ID contains, "" for none. All names begin with the prefix and have one
// length.
func claimIn(id, prefix string, claims map[string]string) string {
	length := 0
	for name := range claims {
		length = len(name)
		break
	}
	for at := 0; length > 0; at++ {
		next := strings.Index(id[at:], prefix+"-")
		if next < 0 || at+next+length > len(id) {
			break
		}
		at += next
		if claim, ok := claims[id[at:at+length]]; ok {
			return claim
		}
	}
	return ""
}
