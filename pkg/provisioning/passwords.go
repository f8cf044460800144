package provisioning

import (
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/protobuf/proto"

	"github.com/csi-sidecars/external-provisioner/pkg/base/mountoption"
)

// A mount option can contain a password, which a Lease must not store. This file removes such
// passwords from a request, and takes them from the StorageClass again before the request is repeated.

// WithoutPasswords returns the request without the passwords in its mount flags.
func WithoutPasswords(req *csi.CreateVolumeRequest) *csi.CreateVolumeRequest {
	return withMountFlags(req, mountoption.WithoutPasswords)
}

// WithPasswords returns the plan with the passwords that its Lease has omitted, taken from the present
// mount options of its class. It must be applied before the request is repeated or compared.
func (p *Plan) WithPasswords(classOptions []string) *Plan {
	if len(classOptions) == 0 {
		return p
	}
	restore := func(options []string) []string { return mountoption.WithPasswords(options, classOptions) }
	options := restore(p.Class.MountOptions)
	if slices.Equal(options, p.Class.MountOptions) {
		return p
	}

	restored := *p
	restored.Request = withMountFlags(p.Request, restore)
	restored.Class = p.Class.DeepCopy()
	restored.Class.MountOptions = options
	return &restored
}

// withMountFlags returns the request with changed mount flags. It copies the request only if they differ.
func withMountFlags(req *csi.CreateVolumeRequest, change func([]string) []string) *csi.CreateVolumeRequest {
	result := req
	for i, capability := range req.GetVolumeCapabilities() {
		flags := capability.GetMount().GetMountFlags()
		if changed := change(flags); !slices.Equal(changed, flags) {
			result = proto.CloneOf(result)
			result.GetVolumeCapabilities()[i].GetMount().MountFlags = changed
		}
	}
	return result
}
