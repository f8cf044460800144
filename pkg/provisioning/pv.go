package provisioning

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// errTooSmall means that the driver returned a volume with less than the requested capacity. This
// defect has its own error, because it can indicate an imported volume (see Plan.MayBeImported).
var errTooSmall = errors.New("less than requested capacity")

// NewPV builds the PersistentVolume from the driver's response to the plan's CreateVolume request.
// translator is used only if the plan is for an in-tree StorageClass.
//
// An error means that the volume cannot be used. The caller must then delete the volume with
// unusableHandle, unless it may hold older data. If the response has no handle, unusableHandle is
// empty. A volume may exist nevertheless, so that error has the outcome Background.
func (s Settings) NewPV(
	plan *Plan, resp *csi.CreateVolumeResponse, translator Translator,
) (pv *corev1.PersistentVolume, unusableHandle string, err error) {
	vol := resp.GetVolume()
	if err := checkVolume(plan.Request, vol); err != nil {
		if vol.GetVolumeId() == "" {
			return nil, "", outcome.With(outcome.Background, err)
		}
		// An unusable volume is often left by a clone or restore that failed. Once the volume is
		// deleted, the same request can succeed.
		return nil, vol.GetVolumeId(), outcome.With(outcome.Failed, err)
	}

	pv = s.buildPV(plan, vol)
	if !plan.Translated {
		return pv, "", nil
	}

	inTree, err := translator.TranslateToInTree(pv)
	if err != nil {
		err = fmt.Errorf("translate PersistentVolume %s to %s: %w", pv.Name, s.InTree, err)
		return nil, vol.GetVolumeId(), outcome.With(outcome.Failed, err)
	}
	return inTree, "", nil
}

// checkVolume returns an error if the returned volume does not satisfy the request. A capacity of 0
// means unknown. The type of the content source is not compared, because some drivers change it.
func checkVolume(req *csi.CreateVolumeRequest, vol *csi.Volume) error {
	id := vol.GetVolumeId()
	size := vol.GetCapacityBytes()
	required := req.GetCapacityRange().GetRequiredBytes()
	switch {
	case vol == nil:
		return errors.New("driver returned no volume")
	case id == "":
		return errors.New("driver returned a volume with an empty id")
	case size < 0:
		return fmt.Errorf("driver returned volume %q with a negative capacity of %d bytes, requested %d",
			id, size, required)
	case size > 0 && size < required:
		return fmt.Errorf("created volume capacity %d %w %d", size, errTooSmall, required)
	case req.GetVolumeContentSource() != nil && vol.GetContentSource() == nil:
		return fmt.Errorf(
			"volume content source missing: driver returned volume %q without the requested content source", id)
	}
	return nil
}

// MayBeImported reports whether a volume that NewPV has refused with err must be kept, because it may
// be existing storage. A driver that imports existing storage returns the actual size, which may be
// less than the request. If the class has the reclaim policy Retain, that data must not be deleted.
func (p *Plan) MayBeImported(err error) bool {
	return errors.Is(err, errTooSmall) && p.ClassRetains()
}

// ClassRetains reports whether the plan's StorageClass has the reclaim policy Retain.
func (p *Plan) ClassRetains() bool {
	policy := p.Class.ReclaimPolicy
	return policy != nil && *policy == corev1.PersistentVolumeReclaimRetain
}

// buildPV returns the PersistentVolume in its CSI form. It shares no memory with the plan.
func (s Settings) buildPV(plan *Plan, vol *csi.Volume) *corev1.PersistentVolume {
	claimSpec := plan.Claim.Spec.DeepCopy()
	className := volume.ClassName(plan.Claim)
	size := vol.GetCapacityBytes()
	if size == 0 {
		// The driver has not reported a capacity, so assume the requested one.
		size = plan.Request.GetCapacityRange().GetRequiredBytes()
	}

	pv := &corev1.PersistentVolume{
		Name:        plan.VolumeName(),
		Labels:      maps.Clone(plan.Labels),
		Annotations: pvAnnotations(plan),
		Spec: corev1.PersistentVolumeSpec{
			Capacity: corev1.ResourceList{
				corev1.ResourceStorage: *resource.NewQuantity(size, resource.BinarySI),
			},
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: s.csiSource(plan, vol)},
			AccessModes:            claimSpec.AccessModes,
			ClaimRef: &corev1.ObjectReference{
				Kind:            wellknown.KindClaim,
				APIVersion:      corev1.SchemeGroupVersion.String(),
				Namespace:       plan.Claim.Namespace,
				Name:            plan.Claim.Name,
				UID:             plan.Claim.UID,
				ResourceVersion: plan.Claim.ResourceVersion,
			},
			StorageClassName: className,
			MountOptions:     slices.Clone(plan.Class.MountOptions),
			VolumeMode:       claimSpec.VolumeMode,
		},
	}

	if s.Capabilities.Topology {
		pv.Spec.NodeAffinity = topology.Affinity(vol.GetAccessibleTopology())
	}
	if plan.Class.ReclaimPolicy != nil {
		pv.Spec.PersistentVolumeReclaimPolicy = *plan.Class.ReclaimPolicy
	}
	if policy := plan.Class.ReclaimPolicy; policy == nil || *policy == corev1.PersistentVolumeReclaimDelete {
		// The finalizer keeps the PersistentVolume until its volume is deleted. With any other
		// reclaim policy, the finalizer would only have to be removed again.
		pv.Finalizers = []string{wellknown.FinalizerPV}
	}
	if plan.VACName != "" {
		pv.Spec.VolumeAttributesClassName = new(plan.VACName)
	}
	return pv
}

func pvAnnotations(plan *Plan) map[string]string {
	annotations := make(map[string]string, len(plan.Annotations)+5)
	maps.Copy(annotations, plan.Annotations)
	shield.SetProvisioner(annotations, plan.Class.Provisioner)
	if dir := directory.Annotation(plan.Request.GetParameters()); dir != "" {
		annotations[wellknown.AnnDirectory] = dir
	}

	// These annotations are set even without a Secret. Empty values record that there is none.
	var deletionSecret corev1.SecretReference
	if plan.Secrets.Provisioner != nil {
		deletionSecret = *plan.Secrets.Provisioner
	}
	annotations[wellknown.AnnDeletionSecretName] = deletionSecret.Name
	annotations[wellknown.AnnDeletionSecretNamespace] = deletionSecret.Namespace

	if modifySecret := plan.Secrets.ControllerModify; modifySecret != nil {
		annotations[wellknown.AnnModifySecretName] = modifySecret.Name
		annotations[wellknown.AnnModifySecretNamespace] = modifySecret.Namespace
	}
	return annotations
}

func (s Settings) csiSource(plan *Plan, vol *csi.Volume) *corev1.CSIPersistentVolumeSource {
	attributes := map[string]string{wellknown.AttributeIdentity: plan.Identity}
	maps.Copy(attributes, vol.GetVolumeContext())

	capabilities := plan.Request.GetVolumeCapabilities()
	isReadOnlyMany := len(capabilities) == 1 &&
		capabilities[0].GetAccessMode().GetMode() == csi.VolumeCapability_AccessMode_MULTI_NODE_READER_ONLY

	pvSource := &corev1.CSIPersistentVolumeSource{
		Driver:                     s.Driver,
		VolumeHandle:               vol.GetVolumeId(),
		ReadOnly:                   plan.PublishReadonly && isReadOnlyMany,
		VolumeAttributes:           attributes,
		ControllerPublishSecretRef: plan.Secrets.ControllerPublish.DeepCopy(),
		NodeStageSecretRef:         plan.Secrets.NodeStage.DeepCopy(),
		NodePublishSecretRef:       plan.Secrets.NodePublish.DeepCopy(),
		ControllerExpandSecretRef:  plan.Secrets.ControllerExpand.DeepCopy(),
		NodeExpandSecretRef:        plan.Secrets.NodeExpand.DeepCopy(),
	}
	if !volume.IsBlock(plan.Claim) {
		pvSource.FSType = plan.FSType
	}
	return pvSource
}

// erasedError wraps the reason why a volume was unusable, and shows that the volume was deleted.
type erasedError struct{ error }

func (e erasedError) Unwrap() error { return e.error }

// AfterCleanup returns the error for a CreateVolume call that returned an unusable volume, after the
// attempt to delete that volume. unusableErr comes from NewPV, and deleteErr from the deletion. The
// outcome is Failed if the volume is deleted or is kept on purpose. If the deletion has failed, the
// outcome is Background, so that the request is repeated.
func AfterCleanup(volumeName string, unusableErr, deleteErr error) error {
	switch {
	case deleteErr == nil:
		return erasedError{unusableErr}
	case errors.Is(deleteErr, ErrUnattended), errors.Is(deleteErr, errHistoryLost):
		return failed(
			"%w; if nobody needs its data, delete the volume in the storage system unless a PersistentVolume has it: %w",
			unusableErr, deleteErr)
	case errors.Is(deleteErr, ErrVolumeInUse):
		return outcome.With(outcome.Failed, fmt.Errorf("%w; the volume is not deleted: %w", unusableErr, deleteErr))
	}
	return outcome.With(outcome.Background,
		fmt.Errorf("%w; cleanup failed, volume %s is orphaned until it succeeds: %w",
			unusableErr, volumeName, deleteErr))
}
