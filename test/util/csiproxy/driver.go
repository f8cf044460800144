package csiproxy

import (
	"context"
	"fmt"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"k8s.io/apimachinery/pkg/util/sets"
)

// Dial returns a connection to a driver. The address is the path of its socket, with or without "unix://".
func Dial(address string) (*grpc.ClientConn, error) {
	target := "unix:" + strings.TrimPrefix(address, "unix://")
	return grpc.NewClient(target, grpc.WithTransportCredentials(insecure.NewCredentials()))
}

// VolumeIDs returns the volumes on all pages of the driver's ListVolumes.
func VolumeIDs(ctx context.Context, driver *grpc.ClientConn) (sets.Set[string], error) {
	ids, used := sets.New[string](), sets.New[string]()
	token := ""
	for !used.Has(token) {
		used.Insert(token)
		page, err := csi.NewControllerClient(driver).ListVolumes(ctx, &csi.ListVolumesRequest{StartingToken: token})
		if err != nil {
			return nil, fmt.Errorf("ListVolumes: %w", err)
		}
		for _, entry := range page.GetEntries() {
			ids.Insert(entry.GetVolume().GetVolumeId())
		}
		if token = page.GetNextToken(); token == "" {
			return ids, nil
		}
	}
	return nil, fmt.Errorf("ListVolumes returned the token %q twice", token)
}
