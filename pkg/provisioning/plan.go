package provisioning

import (
	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Plan has the CreateVolume request for a claim, and what is stored in its PersistentVolume. It has no contents of secrets, and never changes.
type Plan struct {
	// Claim is the claim that the volume is for. Read-only.
	Claim *corev1.PersistentVolumeClaim
	// Class is the StorageClass of the claim, not translated. Read-only.
	Class *storagev1.StorageClass
	// ClassDigest is a hash of the content of Class; empty in the record of an earlier release.
	ClassDigest string
	// Request is the CreateVolume request without secrets. Its name is also that of the PersistentVolume.
	Request *csi.CreateVolumeRequest
	// Secrets are references. The provisioner secret is read before each call.
	Secrets volume.SecretRefs
	// Source is the data source; zero for none. It gets a finalizer before the call. SourceUID is its UID.
	Source    source.Reference
	SourceUID types.UID
	// FSType and VACName are those of the PersistentVolume; empty for none.
	FSType, VACName string
	// Labels and Annotations are copied from the claim to the PersistentVolume; nil for none.
	Labels, Annotations map[string]string
	// SelectedNode is the selected node of the claim; empty for none.
	SelectedNode string
	// Reschedulable reports that the scheduler can select another node if the capacity is exhausted.
	Reschedulable bool
	// Translated reports that the PersistentVolume is translated to its in-tree form.
	Translated bool
	// TopologyReduced reports that the request has only the first preferred term of its topology requirement, because the whole requirement
	// was too large to be recorded. It must be computed again before the request is sent.
	TopologyReduced bool
	// Identity is the identity of the process that made the plan. It is a volume attribute of the PersistentVolume.
	Identity string
	// PublishReadonly makes a ReadOnlyMany PersistentVolume read-only.
	PublishReadonly bool
	// VAC is the VolumeAttributesClass; nil for none. Read-only.
	VAC *storagev1.VolumeAttributesClass
}

// VolumeName returns the name of the volume and of the PersistentVolume.
func (p *Plan) VolumeName() string { return p.Request.GetName() }

// FirstTopology returns the most preferred topology of the request, which is that of the selected node if there is one; nil
// for none.
func (p *Plan) FirstTopology() map[string]string {
	requirement := p.Request.GetAccessibilityRequirements()
	for _, terms := range [][]*csi.Topology{requirement.GetPreferred(), requirement.GetRequisite()} {
		if len(terms) > 0 {
			return terms[0].GetSegments()
		}
	}
	return nil
}

// RequestWith returns a shallow copy of the request with this topology requirement and these secret values.
func RequestWith(req *csi.CreateVolumeRequest, requirement *csi.TopologyRequirement, secrets map[string]string) *csi.CreateVolumeRequest {
	return &csi.CreateVolumeRequest{
		Name:                      req.GetName(),
		CapacityRange:             req.GetCapacityRange(),
		VolumeCapabilities:        req.GetVolumeCapabilities(),
		Parameters:                req.GetParameters(),
		Secrets:                   secrets,
		VolumeContentSource:       req.GetVolumeContentSource(),
		AccessibilityRequirements: requirement,
		MutableParameters:         req.GetMutableParameters(),
	}
}

// Check is a condition for the creation or deletion of a volume.
type Check struct {
	// Type identifies the condition, in CamelCase. It is API.
	Type string
	// Statement is the condition as text.
	Statement string
}

func checksOf[T any](table []T, check func(T) Check) []Check {
	checks := make([]Check, len(table))
	for i := range table {
		checks[i] = check(table[i])
	}
	return checks
}
