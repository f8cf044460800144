package provisioning

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// DeletionFacts are the read-only objects that the deletion of a PersistentVolume depends on.
type DeletionFacts struct {
	PV *corev1.PersistentVolume
	// Class is the StorageClass that volume.DeletionClass names, or nil if there is none.
	Class *storagev1.StorageClass
	// Claim is the claim that PV was bound to, or nil if it does not exist.
	Claim *corev1.PersistentVolumeClaim

	// Node is the node of this process with --node-deployment, and is otherwise empty.
	Node string
	// NodeTopology is the topology of Node, or nil if it is unknown.
	NodeTopology *csi.Topology
}

// Deletion is the plan for DeleteVolume. It has no Secret values, and its objects are read-only.
type Deletion struct {
	PV *corev1.PersistentVolume
	// AsCSI is PV translated to CSI, or PV itself if that already has a CSI source.
	AsCSI *corev1.PersistentVolume
	// Secret is the Secret for DeleteVolume, or nil if the call is made without one.
	Secret *corev1.SecretReference
	// Note, if set, explains why an expected Secret is not used.
	Note string
	// Warning is set if PV should get an event that says why no Secret is used.
	Warning error
}

// Migrated reports whether the PersistentVolume has the volume source of the in-tree plugin.
func (d Deletion) Migrated() bool { return d.AsCSI != d.PV }

// Handle returns the volume handle.
func (d Deletion) Handle() string { return d.AsCSI.Spec.CSI.VolumeHandle }

// Request returns the DeleteVolume request with the contents of the secret.
func (d Deletion) Request(secrets map[string]string) *csi.DeleteVolumeRequest {
	return &csi.DeleteVolumeRequest{VolumeId: d.Handle(), Secrets: secrets}
}

// deleteRequestCheck is one step in planning a deletion.
type deleteRequestCheck struct {
	Check
	// apply fills in its part of the Deletion, or returns an error if the condition does not hold.
	apply func(f DeletionFacts, s Settings, t Translator, d *Deletion) error
}

var deleteRequestChecks = []deleteRequestCheck{
	{Check{"PersistentVolumeTranslated", "the PersistentVolume belongs to the driver, or can be translated to CSI"},
		checkPVTranslation},
	{Check{"VolumeAccessible", "the volume is accessible from this node"}, checkAccessible},
	{Check{"DriverCapable", "the driver has the required capabilities"}, checkDeletionCapabilities},
	{Check{"SecretResolved", "the name of the deletion secret can be resolved"}, setDeletionSecret},
}

// DeletionChecks returns the checks of PlanDeletion in order.
func DeletionChecks() []Check {
	return checksOf(deleteRequestChecks, func(c deleteRequestCheck) Check { return c.Check })
}

// PlanDeletion returns how to delete the volume, and how many of the DeletionChecks passed before
// the first error. The outcome of the error is NotOurs if the sidecar on another node is
// responsible for the volume. translator may be nil.
func PlanDeletion(facts DeletionFacts, settings Settings, translator Translator) (d Deletion, passed int, err error) {
	d = Deletion{PV: facts.PV, AsCSI: facts.PV}
	for i := range deleteRequestChecks {
		if err := deleteRequestChecks[i].apply(facts, settings, translator, &d); err != nil {
			return d, i, err
		}
	}
	return d, len(deleteRequestChecks), nil
}

func checkPVTranslation(facts DeletionFacts, settings Settings, translator Translator, deletion *Deletion) error {
	if translator != nil && translator.IsMigratable(facts.PV) {
		asCSI, err := translator.TranslateToCSI(facts.PV)
		if err != nil {
			return fmt.Errorf("translate PersistentVolume %s to CSI: %w", facts.PV.Name, err)
		}
		deletion.AsCSI = asCSI
	}

	switch csiSource := deletion.AsCSI.Spec.CSI; {
	case csiSource == nil:
		return fmt.Errorf("PersistentVolume %s has no CSI source", facts.PV.Name)
	case !settings.Serves(csiSource.Driver):
		return fmt.Errorf("PersistentVolume %s is translated to a volume of driver %q, not of %q",
			facts.PV.Name, csiSource.Driver, settings.Driver)
	}
	return nil
}

// checkAccessible limits a sidecar with --node-deployment to the volumes that its node can reach.
func checkAccessible(facts DeletionFacts, _ Settings, _ Translator, deletion *Deletion) error {
	if facts.Node == "" {
		return nil
	}
	accessible, err := topology.Accessible(deletion.AsCSI.Spec.NodeAffinity, facts.NodeTopology)
	if err == nil && !accessible {
		err = outcome.With(outcome.NotOurs, fmt.Errorf("the volume is not accessible from node %s", facts.Node))
	}
	return err
}

func checkDeletionCapabilities(_ DeletionFacts, s Settings, _ Translator, _ *Deletion) error {
	switch {
	case !s.Capabilities.ControllerService:
		return fmt.Errorf("driver %s "+hint.LacksCapability+" CONTROLLER_SERVICE", s.Driver)
	case !s.Capabilities.CreateDeleteVolume:
		return fmt.Errorf("driver %s "+hint.LacksCapability+" CREATE_DELETE_VOLUME", s.Driver)
	}
	return nil
}

// setDeletionSecret determines the Secret for DeleteVolume, or why the call is made without one.
func setDeletionSecret(facts DeletionFacts, settings Settings, translator Translator, deletion *Deletion) error {
	class := facts.Class
	if class != nil && deletion.Migrated() {
		var err error
		if class, err = settings.TranslateClass(class, translator); err != nil {
			return fmt.Errorf("storage class translation of %q: %w", facts.Class.Name, err)
		}
	}

	ref, note, err := volume.DeletionSecret(facts.PV, class, facts.Claim)
	switch allowedNamespaces := settings.DeletionSecretNamespaces; {
	case errors.Is(err, secret.ErrNoAnnotation):
		// The Secret's name depends on an annotation that the claim lacks, usually because the claim
		// is gone. The call is made without a Secret.
		deletion.Note = err.Error()
		deletion.Warning = fmt.Errorf("deleting PersistentVolume %s without a secret: %w", facts.PV.Name, err)
	case err != nil:
		return fmt.Errorf("secret for deleting PersistentVolume %s: %w", facts.PV.Name, err)
	case ref != nil && len(allowedNamespaces) > 0 && !slices.Contains(allowedNamespaces, ref.Namespace):
		deletion.Warning = fmt.Errorf(
			"secret %s/%s is not read: its namespace is not among --deletion-secret-namespaces; deleting without a secret",
			ref.Namespace, ref.Name)
	default:
		deletion.Secret = ref
		deletion.Note = note
	}
	return nil
}

// ErrClaimExists means that a PersistentVolume is Released although its claim exists.
var ErrClaimExists = errors.New("the volume is not deleted while its PVC exists")

// CheckUnclaimed returns ErrClaimExists if the claim may be using the volume of pv, or requests pv by
// name. claim is in the namespace of pv's claimRef, or is nil. The phase Released doesn't prove that
// a volume is unclaimed, because the phase lags behind when claimRef is changed to another claim.
func (s Settings) CheckUnclaimed(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	if claim == nil || pv.Spec.ClaimRef == nil {
		return nil
	}

	if claim.UID != pv.Spec.ClaimRef.UID {
		if claim.Spec.VolumeName != pv.Name || s.isPopulatorHelper(claim, pv) {
			// This is not the claim in claimRef, and it doesn't want the data, so it is no obstacle.
			return nil
		}
		// The claim requests pv but has another UID, as after a restore from a backup. Kubernetes
		// does not bind the two, but the user wants the data back, so the volume must be kept.
		return fmt.Errorf(
			"%w: PVC %s/%s requests PersistentVolume %s. A file restore into that PVC would overwrite the data. To bind the two, run: %s",
			ErrClaimExists, claim.Namespace, claim.Name, pv.Name, hint.Command(remedy.Bind(pv, claim)))
	}

	// If pv was created for this claim, but the claim was bound to another volume in the meantime,
	// the claim has never used pv and never can. The volume may then be deleted.
	boundElsewhere := claim.Spec.VolumeName != "" && claim.Spec.VolumeName != pv.Name
	if boundElsewhere && s.NamedForItsClaim(pv) {
		return nil
	}
	return fmt.Errorf("%w: PersistentVolume %s refers to PVC %s/%s", ErrClaimExists, pv.Name, claim.Namespace, claim.Name)
}

// isPopulatorHelper reports whether claim is the temporary claim of a volume populator. A populator
// creates the volume through such a claim, and then hands the volume to the claim in claimRef. The
// temporary claim has a name like prime-<UID of the target claim>. It can stay behind in the phase
// Lost, although nobody wants the data back.
func (s Settings) isPopulatorHelper(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	helperRef := &corev1.ObjectReference{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID}
	targetUID := string(pv.Spec.ClaimRef.UID)
	return targetUID != "" && strings.HasSuffix(claim.Name, targetUID) && s.isNamedFor(pv.Name, helperRef)
}

// EventDeletionWaits returns the event for a deletion that has to wait, although nothing is wrong.
func EventDeletionWaits(cause error) Event {
	return Event{Type: corev1.EventTypeNormal, Reason: wellknown.EventVolumeDelete, Message: cause.Error()}
}
