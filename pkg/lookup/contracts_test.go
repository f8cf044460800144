package lookup

import "github.com/csi-sidecars/external-provisioner/pkg/segments"

// Reader finds these by type assertions, because its exported interfaces must not gain methods. Only tests may import
// segments.
var (
	_ allNodes   = (*segments.Index)(nil)
	_ nodeLabels = (*segments.Index)(nil)
)
