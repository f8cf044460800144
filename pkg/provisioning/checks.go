package provisioning

import (
	"cmp"
	"errors"
	"fmt"
	"maps"

	"github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

func failed(format string, args ...any) error {
	return outcome.With(outcome.Failed, fmt.Errorf(format, args...))
}

func checkSourceAllowed(f Facts, _ Settings, _ *Plan) error {
	if f.SourceErr != nil {
		return outcome.With(outcome.Failed, f.SourceErr)
	}
	if f.Source.NeedsGrant(f.Claim.Namespace) {
		if f.GrantErr != nil {
			return failed("read ReferenceGrants in namespace %q: %w", f.Source.Namespace, f.GrantErr)
		}
		if !f.Granted {
			return failed("%s %s/%s is not granted to PVC %s/%s by any ReferenceGrant in namespace %q",
				f.Source.KindName, f.Source.Namespace, f.Source.Name, f.Claim.Namespace, f.Claim.Name, f.Source.Namespace)
		}
	}
	if f.Source.Kind == source.Populator {
		return outcome.With(outcome.NotOurs, fmt.Errorf("data source of kind %q is served by a populator", f.Source.KindName))
	}
	return nil
}

func checkTranslation(f Facts, s Settings, p *Plan) error {
	if f.TranslateErr != nil {
		return failed("storage class translation of %q from %s: %w", f.Class.Name, s.InTree, f.TranslateErr)
	}
	p.Translated = f.Translated != f.Class
	return nil
}

func setAttributesClassName(f Facts, _ Settings, p *Plan) error {
	if f.VACEnabled && f.Claim.Spec.VolumeAttributesClassName != nil {
		p.VACName = *f.Claim.Spec.VolumeAttributesClassName
	}
	return nil
}

func checkCapabilities(f Facts, s Settings, p *Plan) error {
	for _, capability := range []struct {
		name           string
		needed, exists bool
	}{
		{"CONTROLLER_SERVICE", true, s.Capabilities.ControllerService},
		{"CREATE_DELETE_VOLUME", true, s.Capabilities.CreateDeleteVolume},
		{"CREATE_DELETE_SNAPSHOT", f.Source.Kind == source.Snapshot, s.Capabilities.Snapshot},
		{"CLONE_VOLUME", f.Source.Kind == source.Claim, s.Capabilities.Clone},
		{"MODIFY_VOLUME", p.VACName != "", s.Capabilities.Modify},
	} {
		if capability.needed && !capability.exists {
			return failed("driver %s lacks the capability %s", s.Driver, capability.name)
		}
	}
	return nil
}

func checkSelector(f Facts, _ Settings, _ *Plan) error {
	if f.Claim.Spec.Selector != nil {
		return failed("claim selector is not supported by dynamic provisioning: unless a restore tool has set spec.selector, " +
			"remove it or bind to an existing PersistentVolume")
	}
	return nil
}

func setName(f Facts, s Settings, p *Plan) error {
	name, err := s.ClaimVolumeName(f.Claim)
	if err != nil {
		return err
	}
	if pv := f.ExistingPV; pv != nil && !f.Outstanding && (pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != f.Claim.UID) {
		return failed("the volume name %q is taken by a PersistentVolume of another PVC: raise --volume-name-uuid-length", name)
	}
	p.Request.Name = cmp.Or(p.VolumeName(), name)
	return nil
}

func setVolumeCapabilities(f Facts, s Settings, p *Plan) (err error) {
	if p.FSType, err = volume.FSType(f.Translated.Parameters, s.DefaultFSType); err != nil {
		return err
	}
	p.Request.VolumeCapabilities, err = volume.Capabilities(f.Claim, p.FSType, f.Translated.MountOptions, s.Capabilities.SingleNodeMultiWriter)
	return err
}

func setSize(f Facts, _ Settings, p *Plan) error {
	size, _ := source.RequestBytes(f.Claim)
	p.Request.CapacityRange = &csi.CapacityRange{RequiredBytes: size}
	return nil
}

func setContentSource(f Facts, s Settings, p *Plan) error {
	driver := f.Class.Provisioner
	if p.Translated { // the provisioner is the in-tree plugin
		driver = s.Driver
	}
	var content source.Content
	var err error
	switch f.Source.Kind {
	case source.None, source.Populator:
		return nil
	case source.Snapshot:
		if f.Snapshot != nil {
			p.SourceUID = f.Snapshot.UID
		}
		content, err = source.CheckSnapshot(source.SnapshotFacts{
			Claim: f.Claim, ClassName: f.Class.Name, DriverName: driver, Source: f.Source, Snapshot: f.Snapshot, Content: f.Content,
			ReadErr: f.ContentErr, PreventModeConversion: s.PreventModeConversion, GrowToSourceSize: s.GrowToSourceSize,
		})
	case source.Claim:
		if f.SourceClaim != nil {
			p.SourceUID = f.SourceClaim.UID
		}
		if f.SourcePV != nil {
			p.SourceBytes = f.SourcePV.Spec.Capacity.Storage().Value()
		}
		content, err = source.CheckClone(source.CloneFacts{
			Claim: f.Claim, DriverName: driver, Reference: f.Source, Source: f.SourceClaim, SourcePV: f.SourcePV,
			ReadErr: f.ContentErr, GrowToSourceSize: s.GrowToSourceSize,
		})
	}
	if err != nil {
		return outcome.With(outcome.Unchanged, err)
	}
	p.Request.VolumeContentSource = content.VolumeContentSource
	p.Request.CapacityRange.RequiredBytes = max(p.Request.GetCapacityRange().GetRequiredBytes(), content.MinBytes)
	return nil
}

func setTopology(f Facts, s Settings, p *Plan) error {
	if !s.Capabilities.Topology {
		return nil
	}
	if f.RequirementErr != nil {
		result := outcome.Unchanged
		reason := ReasonTopology
		if errors.Is(f.RequirementErr, topology.ErrNodeGone) {
			reason = ReasonNodeGone
			if !f.Outstanding {
				result = outcome.Reschedule
			}
		}
		return WithReason(reason, outcome.With(result, fmt.Errorf("error generating accessibility requirements: %w", f.RequirementErr)))
	}
	p.Request.AccessibilityRequirements = f.Requirement
	p.Reschedulable = f.SelectedNode != ""
	return nil
}

func setSecrets(f Facts, _ Settings, p *Plan) (err error) {
	p.Secrets, err = volume.ResolveSecrets(f.Translated.Parameters, secret.Names{
		PVName: p.VolumeName(), ClaimName: f.Claim.Name, ClaimNamespace: f.Claim.Namespace, ClaimAnnotations: f.Claim.Annotations,
	})
	return err
}

func setParameters(f Facts, s Settings, p *Plan) error {
	parameters, err := volume.Parameters(f.Translated.Parameters)
	if err != nil {
		return failed("stripping the reserved parameters of StorageClass %q: %w", f.Class.Name, err)
	}
	if s.ExtraCreateMetadata {
		parameters[wellknown.ParamClaimName] = f.Claim.Name
		parameters[wellknown.ParamClaimNamespace] = f.Claim.Namespace
		parameters[wellknown.ParamPVName] = p.VolumeName()
	}
	p.Request.Parameters = parameters
	return nil
}

func setMetadata(f Facts, s Settings, p *Plan) (err error) {
	if err := volume.AddClaimMetadata(p.Request.GetParameters(), f.Claim, s.CreateMetadata); err != nil {
		return err
	}
	if p.Labels, p.Annotations, err = volume.CopiedToPV(f.Claim, s.CopyToPV); err != nil {
		return err
	}
	if ofClass := delay.ForNewVolume(f.Claim, f.Class); ofClass != nil {
		maps.Copy(ofClass, p.Annotations) // These are from the claim, which cannot set a key of ours.
		p.Annotations = ofClass
	}
	return nil
}

func setAttributesClass(f Facts, s Settings, p *Plan) error {
	if p.VACName == "" {
		return nil
	}
	if f.VACErr != nil {
		return fmt.Errorf("read VolumeAttributesClass %q: %w", p.VACName, f.VACErr)
	}
	if f.VAC.DriverName != s.Driver {
		return failed("VolumeAttributesClass %q is for driver %q, not for %q", p.VACName, f.VAC.DriverName, s.Driver)
	}
	p.VAC = f.VAC
	p.Request.MutableParameters = f.VAC.Parameters
	return nil
}
