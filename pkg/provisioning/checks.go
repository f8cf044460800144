package provisioning

import (
	"cmp"
	"errors"
	"fmt"
	"maps"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// The check and set functions below are the steps that build the CreateVolume request for a claim.
// MakePlan runs them in the order of planChecks, so each can rely on what earlier steps have set.

// failed returns an error with the outcome Failed: the driver is not creating the volume.
func failed(format string, args ...any) error {
	return outcome.With(outcome.Failed, fmt.Errorf(format, args...))
}

// checkSourceAllowed rejects a data source that is invalid, not granted, or for a volume populator.
func checkSourceAllowed(facts PlanFacts, _ Settings, _ *Plan) error {
	if facts.SourceErr != nil {
		return outcome.With(outcome.Failed, facts.SourceErr)
	}

	if facts.Source.NeedsGrant(facts.Claim.Namespace) {
		if facts.GrantErr != nil {
			return failed("read ReferenceGrants in namespace %q: %w", facts.Source.Namespace, facts.GrantErr)
		}
		if !facts.Granted {
			return failed("%s %s/%s is not granted to PVC %s/%s "+hint.NotGranted+" in namespace %q",
				facts.Source.KindName, facts.Source.Namespace, facts.Source.Name,
				facts.Claim.Namespace, facts.Claim.Name, facts.Source.Namespace)
		}
	}

	if facts.Source.Kind == source.Populator {
		return outcome.With(outcome.NotOurs,
			fmt.Errorf("data source of kind %q is served by a populator", facts.Source.KindName))
	}
	return nil
}

// checkTranslation fails if a StorageClass of the in-tree plugin could not be translated to CSI.
func checkTranslation(facts PlanFacts, settings Settings, plan *Plan) error {
	if facts.TranslateErr != nil {
		return failed("storage class translation of %q from %s: %w", facts.Class.Name, settings.InTree, facts.TranslateErr)
	}
	// A class that needs no translation is the same object in both fields.
	plan.Translated = facts.Translated != facts.Class
	return nil
}

func setAttributesClassName(facts PlanFacts, _ Settings, plan *Plan) error {
	if facts.VACEnabled && facts.Claim.Spec.VolumeAttributesClassName != nil {
		plan.VACName = *facts.Claim.Spec.VolumeAttributesClassName
	}
	return nil
}

func checkCapabilities(facts PlanFacts, settings Settings, plan *Plan) error {
	for _, capability := range []struct {
		name   string
		needed bool
		exists bool
	}{
		{"CONTROLLER_SERVICE", true, settings.Capabilities.ControllerService},
		{"CREATE_DELETE_VOLUME", true, settings.Capabilities.CreateDeleteVolume},
		{"CREATE_DELETE_SNAPSHOT", facts.Source.Kind == source.Snapshot, settings.Capabilities.Snapshot},
		{"CLONE_VOLUME", facts.Source.Kind == source.Claim, settings.Capabilities.Clone},
		{"MODIFY_VOLUME", plan.VACName != "", settings.Capabilities.Modify},
	} {
		if capability.needed && !capability.exists {
			return failed("driver %s "+hint.LacksCapability+" %s", settings.Driver, capability.name)
		}
	}
	return nil
}

func checkSelector(facts PlanFacts, _ Settings, _ *Plan) error {
	if facts.Claim.Spec.Selector != nil {
		return failed(
			hint.SelectorUnsupported + " by dynamic provisioning: unless a restore tool has set spec.selector, " +
				"remove it or bind to an existing PersistentVolume")
	}
	return nil
}

// setName names the volume, unless the plan already has a name from an earlier request.
func setName(facts PlanFacts, settings Settings, plan *Plan) error {
	name, err := settings.ClaimVolumeName(facts.Claim)
	if err != nil {
		return err
	}

	// It is an error if a PersistentVolume of another claim has the name. The check is skipped while
	// an earlier call may still be running (facts.Outstanding).
	if pv := facts.ExistingPV; pv != nil && !facts.Outstanding &&
		(pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != facts.Claim.UID) {
		return failed(
			"the volume name %q is taken by a PersistentVolume of another PVC: raise --volume-name-uuid-length",
			name)
	}

	plan.Request.Name = cmp.Or(plan.VolumeName(), name)
	return nil
}

func setVolumeCapabilities(facts PlanFacts, settings Settings, plan *Plan) (err error) {
	if plan.FSType, err = volume.FSType(facts.Translated.Parameters, settings.DefaultFSType); err != nil {
		return err
	}
	plan.Request.VolumeCapabilities, err = volume.Capabilities(
		facts.Claim, plan.FSType, facts.Translated.MountOptions, settings.Capabilities.SingleNodeMultiWriter)
	return err
}

func setSize(facts PlanFacts, _ Settings, plan *Plan) error {
	size, _ := source.RequestBytes(facts.Claim) // The size is 0 if the claim requests none.
	plan.Request.CapacityRange = &csi.CapacityRange{RequiredBytes: size}
	return nil
}

// setContentSource checks that the data source is usable, and adds it to the request.
// With --grow-to-source-size, it also raises the requested size to that of the source.
func setContentSource(facts PlanFacts, settings Settings, plan *Plan) error {
	driver := facts.Class.Provisioner
	if plan.Translated {
		// The class names the in-tree plugin, but the source is compared with the CSI driver.
		driver = settings.Driver
	}

	var content source.Content
	var err error
	switch facts.Source.Kind {
	case source.None, source.Populator:
		// The driver has nothing to copy.
		return nil
	case source.Snapshot:
		if facts.Snapshot != nil {
			plan.SourceUID = facts.Snapshot.UID
		}
		content, err = source.CheckSnapshot(source.SnapshotFacts{
			Claim:                 facts.Claim,
			ClassName:             facts.Class.Name,
			DriverName:            driver,
			Source:                facts.Source,
			Snapshot:              facts.Snapshot,
			Content:               facts.Content,
			ReadErr:               facts.ContentErr,
			PreventModeConversion: settings.PreventModeConversion,
			GrowToSourceSize:      settings.GrowToSourceSize,
		})
	case source.Claim:
		if facts.SourceClaim != nil {
			plan.SourceUID = facts.SourceClaim.UID
		}
		if facts.SourcePV != nil {
			plan.SourceBytes = facts.SourcePV.Spec.Capacity.Storage().Value()
		}
		content, err = source.CheckClone(source.CloneFacts{
			Claim:            facts.Claim,
			DriverName:       driver,
			Reference:        facts.Source,
			Source:           facts.SourceClaim,
			SourcePV:         facts.SourcePV,
			ReadErr:          facts.ContentErr,
			GrowToSourceSize: settings.GrowToSourceSize,
		})
	}
	if err != nil {
		return outcome.With(outcome.Unchanged, err)
	}

	plan.Request.VolumeContentSource = content.VolumeContentSource
	plan.Request.CapacityRange.RequiredBytes = max(plan.Request.GetCapacityRange().GetRequiredBytes(), content.MinBytes)
	return nil
}

func setTopology(facts PlanFacts, settings Settings, plan *Plan) error {
	if !settings.Capabilities.Topology {
		return nil
	}

	if facts.RequirementErr != nil {
		result := outcome.Unchanged
		reason := ReasonTopology
		if errors.Is(facts.RequirementErr, topology.ErrNodeGone) {
			reason = ReasonNodeGone
			// The scheduler may select another node, but not while an earlier call may be running. A
			// request for another node could leak the volume of that call.
			if !facts.Outstanding {
				result = outcome.Reschedule
			}
		}
		return WithReason(reason,
			outcome.With(result, fmt.Errorf(hint.TopologyError+"%w", facts.RequirementErr)))
	}

	plan.Request.AccessibilityRequirements = facts.Requirement
	plan.Reschedulable = facts.SelectedNode != ""
	return nil
}

func setSecrets(facts PlanFacts, _ Settings, plan *Plan) (err error) {
	plan.Secrets, err = volume.ResolveSecrets(facts.Translated.Parameters, secret.Names{
		PVName:           plan.VolumeName(),
		ClaimName:        facts.Claim.Name,
		ClaimNamespace:   facts.Claim.Namespace,
		ClaimAnnotations: facts.Claim.Annotations,
	})
	return err
}

func setParameters(facts PlanFacts, settings Settings, plan *Plan) error {
	parameters, err := volume.Parameters(facts.Translated.Parameters)
	if err != nil {
		return failed("stripping the reserved parameters of StorageClass %q: %w", facts.Class.Name, err)
	}
	if settings.ExtraCreateMetadata {
		parameters[wellknown.ParamClaimName] = facts.Claim.Name
		parameters[wellknown.ParamClaimNamespace] = facts.Claim.Namespace
		parameters[wellknown.ParamPVName] = plan.VolumeName()
	}
	plan.Request.Parameters = parameters
	return nil
}

// setMetadata passes the selected labels and annotations of the claim on to the driver and to the
// PersistentVolume. It also adds the annotations for the delete delay of the class.
func setMetadata(facts PlanFacts, settings Settings, plan *Plan) (err error) {
	if err := volume.AddClaimMetadata(plan.Request.GetParameters(), facts.Claim, settings.CreateMetadata); err != nil {
		return err
	}
	if plan.Labels, plan.Annotations, err = volume.CopiedToPV(facts.Claim, settings.CopyToPV); err != nil {
		return err
	}

	if delayAnnotations := delay.ForNewVolume(facts.Claim, facts.Class); delayAnnotations != nil {
		// This overrides nothing, because the sidecar's own keys are never copied from a claim.
		maps.Copy(delayAnnotations, plan.Annotations)
		plan.Annotations = delayAnnotations
	}
	return nil
}

func setAttributesClass(facts PlanFacts, settings Settings, plan *Plan) error {
	if plan.VACName == "" {
		return nil
	}
	if facts.VACErr != nil {
		return fmt.Errorf("read VolumeAttributesClass %q: %w", plan.VACName, facts.VACErr)
	}
	if facts.VAC.DriverName != settings.Driver {
		return failed("VolumeAttributesClass %q is for driver %q, not for %q",
			plan.VACName, facts.VAC.DriverName, settings.Driver)
	}

	plan.VAC = facts.VAC
	plan.Request.MutableParameters = facts.VAC.Parameters
	return nil
}
