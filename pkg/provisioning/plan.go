package provisioning

import (
	"errors"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Plan has the CreateVolume request for a claim, and what is stored in its PersistentVolume. It has no contents of
// secrets, and never changes.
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
	// SourcePlace says where the data source is. It is not recorded.
	SourcePlace SourcePlace
	// SourceBytes is the capacity of the volume to clone, or zero. It is not recorded.
	SourceBytes int64
	// FSType and VACName are those of the PersistentVolume; empty for none.
	FSType, VACName string
	// Labels and Annotations are copied to the PersistentVolume: those of the claim, and the delete delay of the class.
	// They are nil for none.
	Labels, Annotations map[string]string
	// SelectedNode is the selected node of the claim; empty for none.
	SelectedNode string
	// Reschedulable reports that the scheduler can select another node if the capacity is exhausted.
	Reschedulable bool
	// Translated reports that the PersistentVolume is translated to its in-tree form.
	Translated bool
	// TopologyReduced reports that the request has only the first preferred term of its topology requirement, because the
	// whole requirement was too large to be recorded. It must be computed again before the request is sent.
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

// FirstTopology returns the most preferred topology of the request, which is that of the selected node if there is one;
// nil for none.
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
func RequestWith(
	req *csi.CreateVolumeRequest, requirement *csi.TopologyRequirement, secrets map[string]string,
) *csi.CreateVolumeRequest {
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

// Facts are the objects that the plan for a claim depends on. They are read-only. The field of an object is nil if it
// does not exist or could not be read; the error of the request has its own field.
type Facts struct {
	// Claim is the claim in the cache, or its last known version if it is deleted.
	Claim *corev1.PersistentVolumeClaim
	// Class is the StorageClass of the claim. Translated is the same, or its CSI form if it names the in-tree plugin; nil
	// after TranslateErr.
	Class, Translated *storagev1.StorageClass
	TranslateErr      error
	// SelectedNode is empty for none.
	SelectedNode string
	// Source is the data source; zero for none. SourceErr means that the claim's reference to it is invalid.
	Source    source.Reference
	SourceErr error
	// Granted reports that a ReferenceGrant allows the use of Source, or that none is needed.
	Granted  bool
	GrantErr error
	// Snapshot and Content are set for a snapshot source, SourceClaim and SourcePV, in its CSI form, for a clone.
	// ContentErr is the first error of their requests.
	Snapshot    *snapv1.VolumeSnapshot
	Content     *snapv1.VolumeSnapshotContent
	SourceClaim *corev1.PersistentVolumeClaim
	SourcePV    *corev1.PersistentVolume
	ContentErr  error
	// SourceOutOfReach reports that SelectedNode is known not to satisfy the node affinity of SourcePV.
	SourceOutOfReach bool
	// VACEnabled reports that the feature gate VolumeAttributesClass is enabled. VAC is the claim's VolumeAttributesClass.
	VACEnabled bool
	VAC        *storagev1.VolumeAttributesClass
	VACErr     error
	// Requirement is the topology requirement; nil for none.
	Requirement    *csi.TopologyRequirement
	RequirementErr error
	// ExistingPV is the PersistentVolume with the name of the claim's volume, or with one that earlier flags gave it. It
	// may be for another claim.
	ExistingPV *corev1.PersistentVolume
	// Outstanding reports that an earlier CreateVolume call for this claim may still be running.
	Outstanding bool
}

// Unread reports whether an object could not be read, so that a later plan may differ. An object that does not exist
// counts as read, and so does one of a kind that the API server does not serve.
func (f Facts) Unread() bool {
	content := f.ContentErr != nil && !errors.Is(f.ContentErr, source.ErrSnapshotsNotServed)
	return f.GrantErr != nil || content || (f.VACErr != nil && !apierrors.IsNotFound(f.VACErr))
}

// planCheck is a condition for a plan. apply returns an error if it does not hold, and else sets fields of the plan.
type planCheck struct {
	Check
	reason FailureReason
	apply  func(f Facts, s Settings, p *Plan) error
}

// planChecks are in the order of external-provisioner, which determines the error that users see if several checks
// fail.
var planChecks = []planCheck{
	{Check{"DataSourceAllowed", "the data source, if any, can be used"}, ReasonSource, checkSourceAllowed},
	{Check{"StorageClassTranslated", "the StorageClass can be translated to CSI if it names the in-tree plugin"},
		ReasonRefused, checkTranslation},
	{Check{"VolumeAttributesClassNamed", "the VolumeAttributesClass, if any, is known by name"}, ReasonAttributes,
		setAttributesClassName},
	{Check{"DriverCapable", "the driver has the required capabilities"}, ReasonRefused, checkCapabilities},
	{Check{"NoSelector", "the PVC has no selector"}, ReasonRefused, checkSelector},
	{Check{"VolumeNameFree", "no other PVC's PersistentVolume has the name of the volume"}, ReasonRefused, setName},
	{Check{"VolumeCapabilitiesValid", "file system, volume mode and access modes can be requested together"},
		ReasonRefused, setVolumeCapabilities},
	{Check{"SizeKnown", "the requested size is known"}, ReasonRefused, setSize},
	{Check{"DataSourceReady", "the data source, if any, is ready"}, ReasonSource, setContentSource},
	{Check{"DataSourceLocated", "it is known where the data source, if any, can be reached from"}, ReasonSource,
		setSourcePlace},
	{Check{"TopologySatisfied", "the accessibility requirements can be computed"}, ReasonTopology, setTopology},
	{Check{"SecretsResolved", "the names of the secrets can be resolved"}, ReasonRefused, setSecrets},
	{Check{"ParametersValid", "the parameters of the StorageClass are valid"}, ReasonRefused, setParameters},
	{Check{"MetadataValid", "the labels and annotations of the PVC can be passed on"}, ReasonRefused, setMetadata},
	{Check{"VolumeAttributesClassReady", "the VolumeAttributesClass, if any, can be used"}, ReasonAttributes,
		setAttributesClass},
}

// PlanChecks returns the checks of MakePlan in their order.
func PlanChecks() []Check { return checksOf(planChecks, func(c planCheck) Check { return c.Check }) }

// MakePlan returns the plan for a claim, and how many of the PlanChecks passed before the first error. Equal facts and
// settings give equal plans.
//
// The plan is nil after an error. The outcome of the error is Failed if an object or a setting must change, Reschedule
// if the selected node does not exist, NotOurs if a populator creates the volume, and Unchanged if a later attempt may
// succeed.
func MakePlan(f Facts, s Settings) (plan *Plan, passed int, err error) {
	return makePlan(f, s, "")
}

// makePlan is MakePlan for a volume that has a name already, unless that is empty.
func makePlan(f Facts, s Settings, name string) (plan *Plan, passed int, err error) {
	p := newPlan(f, s)
	p.Request.Name = name
	for i := range planChecks {
		if err := planChecks[i].apply(f, s, p); err != nil {
			return nil, i, WithReason(planChecks[i].reason, err)
		}
	}
	return p, len(planChecks), nil
}

func newPlan(f Facts, s Settings) *Plan {
	return &Plan{
		Claim: f.Claim, Class: f.Class, Source: f.Source, SelectedNode: f.SelectedNode, Request: &csi.CreateVolumeRequest{},
		Identity: s.Identity, PublishReadonly: s.PublishReadonly, ClassDigest: classDigest(f.Class),
	}
}

// CapacityRequest returns the fields of the CreateVolume request that GetCapacity needs. As for CSIStorageCapacity, the
// parameters have no annotations and labels of the claim. If the data source cannot be used, the size is that of the
// claim.
func CapacityRequest(f Facts, s Settings) (*csi.CreateVolumeRequest, error) {
	p := newPlan(f, s)
	for _, apply := range []func(Facts, Settings, *Plan) error{checkTranslation, setName, setVolumeCapabilities, setSize, setTopology, setParameters} {
		if err := apply(f, s, p); err != nil {
			return nil, err
		}
	}
	if s.GrowToSourceSize {
		_ = setContentSource(f, s, p)
	}
	return p.Request, nil
}
