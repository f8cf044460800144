package audit

// This file reads the driver's list of volumes, and copes with drivers whose paging is faulty.

import (
	"context"
	"errors"
	"fmt"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

// VolumeLister is the driver's ListVolumes (CSI specification, section "ListVolumes").
type VolumeLister interface {
	ListVolumes(ctx context.Context, req *csi.ListVolumesRequest) (*csi.ListVolumesResponse, error)
}

const (
	// pageSize is how many volumes one request asks for. A driver may return fewer, or all of them.
	pageSize = 500
	// unlimitedPageSize leaves the size of pages to the driver.
	unlimitedPageSize = 0
	// maxRestarts is how often the list is read from its beginning if the driver rejects tokens.
	maxRestarts = 3
	// maxEmptyPages is the number of consecutive empty pages after which the driver is assumed to be
	// making up tokens beyond the end of its list.
	maxEmptyPages = 1000
)

// errTokenExpired means that the driver has responded to a token with ABORTED. The CSI
// specification then asks the caller to read the list from its beginning.
var errTokenExpired = errors.New("the driver rejects the token of its ListVolumes response")

// errDriverMayHaveCrashed ends the audit, because another call could crash the driver again.
var errDriverMayHaveCrashed = errors.New(
	"the connection broke during ListVolumes, so the call may have crashed the driver; " +
		"check its log before you run audit again")

// eachVolume calls visit for every volume that the driver lists. It may visit a volume several
// times, because it starts over if paging fails.
func eachVolume(ctx context.Context, lister VolumeLister, visit func(*csi.ListVolumesResponse_Entry)) error {
	var pagingErr error
	for range maxRestarts {
		pagingErr = listOnce(ctx, lister, pageSize, visit)
		if !errors.Is(pagingErr, errTokenExpired) {
			break
		}
	}
	if pagingErr == nil {
		return nil
	}
	if errors.Is(pagingErr, errDriverMayHaveCrashed) {
		return fmt.Errorf("list the driver's volumes: %w", pagingErr)
	}

	// The driver may still be able to return the whole list at once.
	if err := listOnce(ctx, lister, unlimitedPageSize, visit); err != nil {
		return fmt.Errorf("list the driver's volumes: %w; without max_entries: %w", pagingErr, err)
	}
	return nil
}

// listOnce reads the list from its beginning to its end, and calls visit for each entry.
func listOnce(
	ctx context.Context, lister VolumeLister, maxEntries int32, visit func(*csi.ListVolumesResponse_Entry),
) error {
	token := ""
	sentTokens := sets.New[string]()
	for pagesSinceEntry := 0; pagesSinceEntry < maxEmptyPages; pagesSinceEntry++ {
		sentTokens.Insert(token)
		page, err := readPage(ctx, lister, maxEntries, token)
		if err != nil {
			return err
		}

		entries := page.GetEntries()
		for _, entry := range entries {
			visit(entry)
		}
		if len(entries) > 0 {
			pagesSinceEntry = 0
		}

		isFirstPage := token == ""
		isFull := maxEntries != unlimitedPageSize && len(entries) == int(maxEntries)
		token = page.GetNextToken()
		switch {
		case token == "" && isFirstPage && isFull:
			// The driver may honor max_entries without ever returning a token.
			return errors.New("the driver may have truncated its list at max_entries")
		case token == "":
			return nil
		case sentTokens.Has(token):
			return fmt.Errorf("the driver returns the token %q twice", token)
		}
	}
	return errors.New("the driver keeps returning empty pages")
}

// readPage calls ListVolumes once. Its error wraps errTokenExpired or errDriverMayHaveCrashed if
// one of them applies.
func readPage(
	ctx context.Context, lister VolumeLister, maxEntries int32, token string,
) (*csi.ListVolumesResponse, error) {
	page, err := lister.ListVolumes(ctx, &csi.ListVolumesRequest{MaxEntries: maxEntries, StartingToken: token})
	switch {
	case token != "" && status.Code(err) == codes.Aborted:
		return nil, fmt.Errorf("%w: %w", errTokenExpired, err)
	case status.Code(err) == codes.Unavailable && outcome.MayBeRunning(err):
		// The call was sent, but the driver never responded.
		return nil, fmt.Errorf("%w: %w", errDriverMayHaveCrashed, err)
	}
	return page, err
}
