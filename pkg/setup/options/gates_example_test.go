package options_test

import (
	"fmt"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

func ExampleResolveGates() {
	gates, notes, err := options.ResolveGates(map[string]bool{"AllAlpha": true, "HonorPVReclaimPolicy": true, "ReleaseLeaderElectionOnExit": false})
	fmt.Printf("%+v\n%q\n%v\n", gates, notes, err)
	// Output:
	// {Topology:true VolumeAttributesClass:true VolumeAttributesClassSet:false CrossNamespaceVolumeDataSource:true ReleaseLeaderElectionOnExit:false}
	// ["feature gate HonorPVReclaimPolicy is ignored, remove it: the reclaim policy of a PersistentVolume is always honored"]
	// <nil>
}
