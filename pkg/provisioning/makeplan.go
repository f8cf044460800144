package provisioning

import "github.com/container-storage-interface/spec/lib/go/csi"

// planCheck is a condition for a plan. apply returns an error if it does not hold, and else sets fields of the plan.
type planCheck struct {
	Check
	reason FailureReason
	apply  func(f Facts, s Settings, p *Plan) error
}

// planChecks are in the order of external-provisioner, which determines the error that users see if several checks fail.
var planChecks = []planCheck{
	{Check{"DataSourceAllowed", "the data source, if any, may be used"}, ReasonSource, checkSourceAllowed},
	{Check{"StorageClassTranslated", "the StorageClass can be translated to CSI if it names the in-tree plugin"}, ReasonRefused, checkTranslation},
	{Check{"VolumeAttributesClassNamed", "the VolumeAttributesClass, if any, is known by name"}, ReasonAttributes, setAttributesClassName},
	{Check{"DriverCapable", "the driver has the required capabilities"}, ReasonRefused, checkCapabilities},
	{Check{"NoSelector", "the claim has no selector"}, ReasonRefused, checkSelector},
	{Check{"VolumeNameFree", "no other claim's PersistentVolume has the name of the volume"}, ReasonRefused, setName},
	{Check{"VolumeCapabilitiesValid", "file system, volume mode and access modes can be requested together"}, ReasonRefused, setVolumeCapabilities},
	{Check{"SizeKnown", "the requested size is known"}, ReasonRefused, setSize},
	{Check{"DataSourceReady", "the data source, if any, is ready"}, ReasonSource, setContentSource},
	{Check{"TopologySatisfied", "the accessibility requirements can be computed"}, ReasonTopology, setTopology},
	{Check{"SecretsResolved", "the names of the secrets can be resolved"}, ReasonRefused, setSecrets},
	{Check{"ParametersValid", "the parameters of the StorageClass are valid"}, ReasonRefused, setParameters},
	{Check{"MetadataValid", "the labels and annotations of the claim can be passed on"}, ReasonRefused, setMetadata},
	{Check{"VolumeAttributesClassReady", "the VolumeAttributesClass, if any, can be used"}, ReasonAttributes, setAttributesClass},
}

// PlanChecks returns the checks of MakePlan in their order.
func PlanChecks() []Check { return checksOf(planChecks, func(c planCheck) Check { return c.Check }) }

// MakePlan returns the plan for a claim, and how many of the PlanChecks passed before the first error. Equal facts and settings give equal
// plans.
//
// The plan is nil after an error. The outcome of the error is Failed if an object or a setting must change, Reschedule if the selected node does
// not exist, NotOurs if a populator creates the volume, and Unchanged if a later attempt may succeed.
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

// CapacityRequest returns the fields of the CreateVolume request that GetCapacity needs. As for CSIStorageCapacity, the parameters have no
// annotations and labels of the claim. If the data source cannot be used, the size is that of the claim.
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
