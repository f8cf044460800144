package provisioning

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// requestWithMetadata returns a request for the claim "namespace/name", with "key=value" parameters.
func requestWithMetadata(name, claim, parameters string) *csi.CreateVolumeRequest {
	namespace, claimName, _ := strings.Cut(claim, "/")
	all := map[string]string{
		wellknown.ParamPVName:         name,
		wellknown.ParamClaimName:      claimName,
		wellknown.ParamClaimNamespace: namespace,
	}
	for pair := range strings.FieldsSeq(parameters) {
		key, value, _ := strings.Cut(pair, "=")
		all[key] = value
	}
	return &csi.CreateVolumeRequest{Name: name, Parameters: all}
}

func TestMayBeOlder(t *testing.T) {
	t.Parallel()
	const (
		name  = "pvc-f957b5e6-ba2d-427b-b9d4-c533f7f89729"
		uuid  = "0b1e7c52-6d3a-4f08-9c41-7e2a5d90b3f6"
		disks = "/subscriptions/" + uuid + "/resourceGroups/shop/providers/Microsoft.Compute/disks/"
	)
	for driver, tc := range map[string]struct {
		parameters, handle string
		want               bool
	}{
		"SeaweedFS with path":            {"path=/existing", "/existing", true},
		"Azure Disk with diskName":       {"diskName=Legacy_Disk-2019", disks + "legacy_disk-2019", true},
		"Azure Disk named by PVC":        {"diskName=${pvc.metadata.name}", disks + "data-0", true},
		"tns-csi with nameTemplate":      {"nameTemplate={{.PVCNamespace}}-{{.PVCName}}", "shop-data-0", true},
		"democratic-csi with idTemplate": {"", "k8s-shop-data-0", true},
		"csi-gcs with a bucket":          {"gcs.csi.ofek.dev/bucket=photos", "photos", true},
		"IBM Scale with a fileset":       {"filesetName=old", "0;2;1234567;0A00:5F1;;old;/gpfs/fs1/old", true},
		"csi-s3 with usePrefix":          {"bucket=b prefix=p usePrefix=true", "b/p", true},

		"a trailing slash":         {"path=/archive/2024/", "/archive/2024", true},
		"digits in two parameters": {"team=t100 disk=d200", "t100-d200", true},
		"two other digits":         {"disk=old", "old-12", true},
		"three other digits":       {"disk=old", "old-1-23", false},
		"a part of a word":         {"disk=old", "golden", false},
		"words that are apart":     {"disk=old-disk", "old-new-disk", false},
		"only the parent":          {"pool=tank", "tank/abc", false},
		"a file system type":       {"fsType=xfs", "7/xfs", false},
		"a number":                 {"replicas=3", "3", false},
		"an empty value":           {"pool=", "abc", false},
		"the name, respelled":      {"", strings.ReplaceAll(name, "-", "_"), false},

		// These can be older too, but their handles don't show it.
		"democratic-csi with idHash": {"", "9e107d9d372bb6826bd81d3542a419d6", false},
		"CubeFS with volName":        {"volName=old masterAddr=m:1", name, false},
		"HPE with an import":         {"importVolumeName=old", "063b5de80e54af7a6b0000000000000000000001f0", false},
		"Kadalu":                     {"gluster_volname=old", name, false},

		"SeaweedFS":                          {"parentDir=/buckets", "/buckets/" + name, false},
		"Azure Disk":                         {"resourceGroup=shop", disks + name, false},
		"csi-gcs":                            {"", "shop-3f29a1c4", false},
		"csi-s3":                             {"bucket=common", "common/" + name, false},
		"IBM object, Alibaba, JuiceFS, VAST": {"volumeAs=sharepath volume_name_fmt=pvc", name, false},
		"rclone":                             {"remote=s3 remotePath=/old", "s3#" + name, false},
		"Azure Lustre":                       {"fs-name=lustrefs", name + "#lustrefs#192.0.2.4#", false},
		"Quobyte":                            {"quobyteTenant=" + uuid, uuid + "|5c7d21aa-93e0-4b6f-8d12-c04e6f7a1b38", false},
		"Quobyte, a shared volume":           {"sharedVolumeName=common", uuid + "|" + uuid + "|" + name, false},
		"BeeGFS":                             {"volDirBasePath=k8s/dyn", "beegfs://mgmt/k8s/dyn/" + name, false},
		"Weka":                               {"filesystemName=default", "dir/v1/default/csi-volumes/pvc-f957b5e6-8a41c07d", false},
		"PowerScale":                         {"AccessZone=System", name + "=_=_=19=_=_=System=_=_=cluster", false},
		"TrueNAS":                            {"pool=tank", "tank/" + name, false},
		"TrueNAS with dsNameTemplate":        {"dsNameTemplate=${pvc.metadata.name}", "tank/data-0-" + name, false},
		"Manila":                             {"type=default", uuid, false},
		"Tencent CFS":                        {"storagetype=SD", "cfs-4kx8m2qp", false},
		"EBS":                                {"type=gp3 tag=vol", "vol-0a1b2c3d4e5f67890", false},
		"GCE PD":                             {"type=pd-ssd", "projects/shop/zones/us-east1-b/disks/" + name, false},
		"Ceph":                               {"clusterID=rook-ceph", "0001-0009-rook-ceph-0000000000000002-" + uuid, false},
		"NFS":                                {"server=nas share=/export", "nas#export#" + name + "##", false},
		"NFS with subDir":                    {"server=nas share=/export subDir=old", "nas#export#old#" + name + "#", false},
	} {
		request := requestWithMetadata(name, "shop/data-0", tc.parameters)
		if got := MayBeOlder(request, tc.handle); got != tc.want {
			t.Errorf("%s: got %t for %q, want %t", driver, got, tc.handle, tc.want)
		}
	}
}

func TestGeneratedHandleIsNeverOlder(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(1, 2))
	pick := func(choices ...string) string { return choices[random.IntN(len(choices))] }
	uuid := func() string {
		digits := fmt.Sprintf("%016x%016x", random.Uint64(), random.Uint64())
		return fmt.Sprintf("%s-%s-4%s-a%s-%s", digits[:8], digits[8:12], digits[13:16], digits[17:20], digits[20:])
	}
	// A small vocabulary makes names, parameters and handles match often.
	word := func() string { return pick("data", "pvc", "vol", "nfs", "0", fmt.Sprintf("%04x", random.IntN(1<<16))) }
	phrase := func() string { return pick(word(), word()+"-"+word()) }

	for range 5000 {
		name := pick("pvc", phrase()) + "-" + uuid()
		request := requestWithMetadata(name, phrase()+"/"+phrase(), "pool="+phrase()+" path=/"+phrase()+"/"+phrase())
		separator := pick("/", "-", "#", "_", "")
		for _, handle := range []string{
			phrase() + separator + name + separator + phrase(),
			phrase() + separator + uuid(),
		} {
			if MayBeOlder(request, handle) {
				t.Fatalf("%q is kept for %v", handle, request)
			}
		}
	}
}
