package provisioning

import (
	"errors"

	"github.com/container-storage-interface/spec/lib/go/csi"
	snapv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// Plan holds the CreateVolume request for a PersistentVolumeClaim, and the values for its future
// PersistentVolume. It has no Secret values. A plan and the objects it points to are read-only.
type Plan struct {
	// Claim is the claim that the volume is for.
	Claim *corev1.PersistentVolumeClaim
	// Class is the claim's StorageClass, before any translation from an in-tree plugin to CSI.
	Class *storagev1.StorageClass
	// ClassDigest is a hash of the content of Class. Plans recorded by earlier releases may lack it.
	ClassDigest string
	// Request is the CreateVolume request without secrets. The PersistentVolume gets the same name.
	Request *csi.CreateVolumeRequest
	// Secrets refers to the class's Secrets. The provisioner Secret is read before each call.
	Secrets volume.SecretRefs

	// Source is the claim's data source, or zero if it has none. It gets a finalizer before the call.
	Source    source.Reference
	SourceUID types.UID
	// SourcePlace says where the data source is. The Lease that records the plan omits this field.
	SourcePlace SourcePlace
	// SourceBytes is the capacity of the volume to clone, or zero. A Lease does not record it either.
	SourceBytes int64

	// FSType is the file system type of the PersistentVolume, if any.
	FSType string
	// VACName is the name of the VolumeAttributesClass, if any.
	VACName string
	// Labels are the labels that the PersistentVolume gets from the claim, if any.
	Labels map[string]string
	// Annotations are the annotations that the PersistentVolume gets from the claim, and those for
	// the delete delay of its class, if any.
	Annotations map[string]string

	// SelectedNode is the node that was selected for the claim, if any.
	SelectedNode string
	// Reschedulable reports that the scheduler can select another node if this one has no capacity.
	Reschedulable bool

	// Translated reports that the PersistentVolume is translated to its in-tree form.
	Translated bool
	// TopologyReduced reports that the request has only the first preferred term of its topology
	// requirement, because the whole requirement was too large for a Lease. The requirement must be
	// computed again before the request is sent.
	TopologyReduced bool
	// Identity identifies the process that made the plan, and becomes a volume attribute.
	Identity string
	// PublishReadonly makes a ReadOnlyMany PersistentVolume read-only.
	PublishReadonly bool
	// VAC is the VolumeAttributesClass, if any.
	VAC *storagev1.VolumeAttributesClass
}

// VolumeName returns the name of the volume and of the PersistentVolume.
func (p *Plan) VolumeName() string { return p.Request.GetName() }

// FirstTopology returns the most preferred topology of the request, or nil if the request has none.
// If a node is selected, it is the topology of that node.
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
	// Type identifies the condition in CamelCase. Its values are part of the API.
	Type string
	// Statement describes the condition for users.
	Statement string
}

func checksOf[T any](table []T, check func(T) Check) []Check {
	checks := make([]Check, len(table))
	for i := range table {
		checks[i] = check(table[i])
	}
	return checks
}

// PlanFacts are the objects that the plan for a claim depends on. They are read-only. An object is nil
// if it does not exist or could not be read, and a separate field then holds any error.
type PlanFacts struct {
	// Claim is the claim in the cache, or its last known version if it is deleted.
	Claim *corev1.PersistentVolumeClaim
	// Class is the claim's StorageClass.
	Class *storagev1.StorageClass
	// Translated is the CSI form of Class if Class names the in-tree plugin, and is otherwise Class
	// itself. It is nil if TranslateErr is set.
	Translated   *storagev1.StorageClass
	TranslateErr error
	// SelectedNode is the node that was selected for the claim, if any.
	SelectedNode string

	// Source is the claim's data source, or zero if it has none.
	Source source.Reference
	// SourceErr is set if the claim's reference to its data source is invalid.
	SourceErr error
	// Granted reports that a ReferenceGrant allows the use of Source, or that none is needed.
	Granted  bool
	GrantErr error

	// Snapshot and Content are set if the data source is a VolumeSnapshot.
	Snapshot *snapv1.VolumeSnapshot
	Content  *snapv1.VolumeSnapshotContent
	// SourceClaim and SourcePV are set if the data source is a claim. SourcePV is in its CSI form.
	SourceClaim *corev1.PersistentVolumeClaim
	SourcePV    *corev1.PersistentVolume
	// ContentErr is the first error from reading Snapshot, Content, SourceClaim or SourcePV.
	ContentErr error
	// SourceOutOfReach reports that SelectedNode is known not to satisfy the node affinity of SourcePV.
	SourceOutOfReach bool

	// VACEnabled reports that the feature gate VolumeAttributesClass is enabled.
	VACEnabled bool
	// VAC is the claim's VolumeAttributesClass, if any.
	VAC    *storagev1.VolumeAttributesClass
	VACErr error

	// Requirement is the topology requirement for the request, if any.
	Requirement    *csi.TopologyRequirement
	RequirementErr error

	// ExistingPV is the PersistentVolume that has the name of the claim's volume, under the current
	// flags or earlier ones. It may belong to another claim.
	ExistingPV *corev1.PersistentVolume
	// Outstanding reports that an earlier CreateVolume call for this claim may still be running.
	Outstanding bool
}

// Unread reports whether an object could not be read, so that a later plan may differ. It is false
// if an object merely does not exist, or if the API server does not serve VolumeSnapshots at all.
func (f PlanFacts) Unread() bool {
	isContentUnread := f.ContentErr != nil && !errors.Is(f.ContentErr, source.ErrSnapshotsNotServed)
	return f.GrantErr != nil || isContentUnread || (f.VACErr != nil && !apierrors.IsNotFound(f.VACErr))
}

// planCheck is one step in building a plan.
type planCheck struct {
	Check
	// reason classifies the errors of apply for metrics.
	reason FailureReason
	// apply fills in its part of the plan, or returns an error if the condition does not hold.
	apply func(f PlanFacts, s Settings, p *Plan) error
}

// planChecks are in the same order as in external-provisioner. The order determines which error
// users see if several checks fail.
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

// PlanChecks returns the checks of MakePlan in order.
func PlanChecks() []Check { return checksOf(planChecks, func(c planCheck) Check { return c.Check }) }

// MakePlan returns the plan for a claim, and how many of the PlanChecks passed before the first
// error. Equal facts and settings give equal plans.
//
// The plan is nil after an error. The outcome of the error is Failed if an object or a setting must
// change, Reschedule if the selected node does not exist, NotOurs if a populator creates the
// volume, and Unchanged if a later attempt may succeed.
func MakePlan(facts PlanFacts, settings Settings) (plan *Plan, passed int, err error) {
	return makeNamedPlan(facts, settings, "")
}

// makeNamedPlan is like MakePlan, but gives the volume this name unless name is empty.
func makeNamedPlan(facts PlanFacts, settings Settings, name string) (plan *Plan, passed int, err error) {
	draft := newPlan(facts, settings)
	draft.Request.Name = name
	for i := range planChecks {
		if err := planChecks[i].apply(facts, settings, draft); err != nil {
			return nil, i, WithReason(planChecks[i].reason, err)
		}
	}
	return draft, len(planChecks), nil
}

func newPlan(facts PlanFacts, settings Settings) *Plan {
	return &Plan{
		Claim:           facts.Claim,
		Class:           facts.Class,
		Source:          facts.Source,
		SelectedNode:    facts.SelectedNode,
		Request:         &csi.CreateVolumeRequest{},
		Identity:        settings.Identity,
		PublishReadonly: settings.PublishReadonly,
		ClassDigest:     classDigest(facts.Class),
	}
}

// CapacityRequest returns a CreateVolume request with only the fields that a GetCapacity call needs. Its
// parameters omit the claim's annotations and labels, as do the calls for CSIStorageCapacity objects.
func CapacityRequest(facts PlanFacts, settings Settings) (*csi.CreateVolumeRequest, error) {
	plan := newPlan(facts, settings)
	for _, apply := range []func(PlanFacts, Settings, *Plan) error{
		checkTranslation, setName, setVolumeCapabilities, setSize, setTopology, setParameters,
	} {
		if err := apply(facts, settings, plan); err != nil {
			return nil, err
		}
	}

	if settings.GrowToSourceSize {
		// If the data source cannot be used, the size stays as the claim requests it.
		_ = setContentSource(facts, settings, plan)
	}
	return plan.Request, nil
}
