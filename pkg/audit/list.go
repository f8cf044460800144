package audit

import (
	"context"
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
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
	// maxEmptyPages in a row mean that the driver makes up tokens beyond the end of its list.
	maxEmptyPages = 1000
)

// errTokenExpired: the driver has answered ABORTED to a token. The CSI specification asks for reading the list from its beginning then.
var errTokenExpired = errors.New("the driver rejects the token of its ListVolumes response")

// errCrashed ends the audit, because another call could take the driver down again.
var errCrashed = errors.New("the connection broke during ListVolumes, so the call may have crashed the driver; " +
	"check its log before you run audit again")

// eachVolume calls f at least once with every volume that the driver lists. If paging fails, it asks for the whole list.
func eachVolume(ctx context.Context, lister VolumeLister, f func(*csi.ListVolumesResponse_Entry)) error {
	var paged error
	for range maxRestarts {
		if paged = eachPage(ctx, lister, pageSize, f); !errors.Is(paged, errTokenExpired) {
			break
		}
	}
	if paged == nil {
		return nil
	}
	if errors.Is(paged, errCrashed) {
		return fmt.Errorf("list the driver's volumes: %w", paged)
	}
	if err := eachPage(ctx, lister, 0, f); err != nil {
		return fmt.Errorf("list the driver's volumes: %w; without max_entries: %w", paged, err)
	}
	return nil
}

// eachPage reads the list once from its beginning. A size of 0 leaves the size of pages to the driver.
func eachPage(ctx context.Context, lister VolumeLister, size int32, f func(*csi.ListVolumesResponse_Entry)) error {
	sent := map[string]bool{}
	for token, empty := "", 0; empty < maxEmptyPages; empty++ {
		sent[token] = true
		page, err := lister.ListVolumes(ctx, &csi.ListVolumesRequest{MaxEntries: size, StartingToken: token})
		switch {
		case token != "" && status.Code(err) == codes.Aborted:
			return fmt.Errorf("%w: %w", errTokenExpired, err)
		case status.Code(err) == codes.Unavailable && outcome.MayBeRunning(err):
			return fmt.Errorf("%w: %w", errCrashed, err)
		case err != nil:
			return err
		}
		for _, entry := range page.GetEntries() {
			empty = 0
			f(entry)
		}
		firstIsFull := token == "" && size > 0 && len(page.GetEntries()) == int(size)
		switch token = page.GetNextToken(); {
		case token == "" && firstIsFull:
			return errors.New("the driver may have truncated its list at max_entries")
		case token == "":
			return nil
		case sent[token]:
			return fmt.Errorf("the driver returns the token %q twice", token)
		}
	}
	return errors.New("the driver keeps returning empty pages")
}
