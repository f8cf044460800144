package provisioning

import (
	"errors"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/secret"
	"github.com/csi-sidecars/external-provisioner/pkg/topology"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// DeletionFacts are the objects that the deletion of a volume depends on. They are read-only.
type DeletionFacts struct {
	PV *corev1.PersistentVolume
	// Class is the StorageClass that volume.DeletionClass names, and Claim the claim that PV was bound to; nil if they do not exist.
	Class *storagev1.StorageClass
	Claim *corev1.PersistentVolumeClaim
	// SameHandle has all PersistentVolumes with the volume of PV, including PV.
	SameHandle []*corev1.PersistentVolume
	// UnsavedPV is the name of a PersistentVolume that is being created for the volume; empty for none.
	UnsavedPV string
	// Node is the node of this process in node deployment, else empty. NodeTopology is its topology; nil if unknown.
	Node         string
	NodeTopology *csi.Topology
}

// Deletion is the plan for the deletion of a volume. It has no contents of secrets.
type Deletion struct {
	// PV is the PersistentVolume, and AsCSI its CSI form, which is PV itself if that has a CSI source. Read-only.
	PV, AsCSI *corev1.PersistentVolume
	// Secret is the secret for DeleteVolume; nil for none.
	Secret *corev1.SecretReference
	// Note is why an expected secret is not used; empty for none. Warning is the same for an event on PV.
	Note    string
	Warning error
}

// Migrated reports whether the PersistentVolume has the source of the in-tree plugin.
func (d Deletion) Migrated() bool { return d.AsCSI != d.PV }

// Handle returns the volume handle.
func (d Deletion) Handle() string { return d.AsCSI.Spec.CSI.VolumeHandle }

// Request returns the DeleteVolume request with the contents of the secret.
func (d Deletion) Request(secrets map[string]string) *csi.DeleteVolumeRequest {
	return &csi.DeleteVolumeRequest{VolumeId: d.Handle(), Secrets: secrets}
}

// deletionCheck is a condition for a deletion. apply returns an error if it does not hold, and else sets fields of the deletion.
type deletionCheck struct {
	Check
	apply func(f DeletionFacts, s Settings, t Translator, d *Deletion) error
}

var deletionChecks = []deletionCheck{
	{Check{"PersistentVolumeTranslated", "the PersistentVolume is one of the driver, or can be translated to one"}, checkPVTranslation},
	{Check{"VolumeAccessible", "the volume is accessible from this node"}, checkAccessible},
	{Check{"DriverCapable", "the driver has the required capabilities"}, checkDeletionCapabilities},
	{Check{"SecretResolved", "the name of the deletion secret can be resolved"}, setDeletionSecret},
	{Check{"VolumeUnshared", "no other PersistentVolume has the volume"}, func(f DeletionFacts, _ Settings, _ Translator, d *Deletion) error {
		return d.CheckUnshared(f.SameHandle, f.UnsavedPV)
	}},
}

// DeletionChecks returns the checks of PlanDeletion in their order.
func DeletionChecks() []Check {
	return checksOf(deletionChecks, func(c deletionCheck) Check { return c.Check })
}

// PlanDeletion returns how the volume is deleted, and how many of the DeletionChecks passed before the first error. The outcome of an error is
// NotOurs if another instance deletes the volume. translator may be nil.
func PlanDeletion(f DeletionFacts, s Settings, translator Translator) (d Deletion, passed int, err error) {
	d = Deletion{PV: f.PV, AsCSI: f.PV}
	for i := range deletionChecks {
		if err := deletionChecks[i].apply(f, s, translator, &d); err != nil {
			return d, i, err
		}
	}
	return d, len(deletionChecks), nil
}

func checkPVTranslation(f DeletionFacts, s Settings, t Translator, d *Deletion) error {
	if t != nil && t.IsMigratable(f.PV) {
		asCSI, err := t.TranslateToCSI(f.PV)
		if err != nil {
			return fmt.Errorf("translate PersistentVolume %s to CSI: %w", f.PV.Name, err)
		}
		d.AsCSI = asCSI
	}
	switch source := d.AsCSI.Spec.CSI; {
	case source == nil:
		return fmt.Errorf("PersistentVolume %s has no CSI source", f.PV.Name)
	case !s.Serves(source.Driver):
		return fmt.Errorf("PersistentVolume %s is translated to a volume of driver %q, not of %q", f.PV.Name, source.Driver, s.Driver)
	}
	return nil
}

func checkAccessible(f DeletionFacts, _ Settings, _ Translator, d *Deletion) error {
	if f.Node == "" {
		return nil
	}
	accessible, err := topology.Accessible(d.AsCSI.Spec.NodeAffinity, f.NodeTopology)
	if err == nil && !accessible {
		err = outcome.With(outcome.NotOurs, fmt.Errorf("the volume is not accessible from node %s", f.Node))
	}
	return err
}

func checkDeletionCapabilities(_ DeletionFacts, s Settings, _ Translator, _ *Deletion) error {
	switch {
	case !s.Capabilities.ControllerService:
		return fmt.Errorf("driver %s lacks the capability CONTROLLER_SERVICE", s.Driver)
	case !s.Capabilities.CreateDeleteVolume:
		return fmt.Errorf("driver %s lacks the capability CREATE_DELETE_VOLUME", s.Driver)
	}
	return nil
}

func setDeletionSecret(f DeletionFacts, s Settings, t Translator, d *Deletion) error {
	class := f.Class
	if class != nil && d.Migrated() {
		var err error
		if class, err = s.TranslateClass(class, t); err != nil {
			return fmt.Errorf("storage class translation of %q: %w", f.Class.Name, err)
		}
	}
	ref, note, err := volume.DeletionSecret(f.PV, class, f.Claim)
	switch allowed := s.DeletionSecretNamespaces; {
	case errors.Is(err, secret.ErrNoAnnotation): // the annotation with the name of the secret was deleted with the claim
		d.Note, d.Warning = err.Error(), fmt.Errorf("deleting PersistentVolume %s without a secret: %w", f.PV.Name, err)
	case err != nil:
		return fmt.Errorf("secret for deleting PersistentVolume %s: %w", f.PV.Name, err)
	case ref != nil && len(allowed) > 0 && !slices.Contains(allowed, ref.Namespace):
		d.Warning = fmt.Errorf("secret %s/%s is not read: its namespace is not among --deletion-secret-namespaces; deleting without a secret", ref.Namespace, ref.Name)
	default:
		d.Secret, d.Note = ref, note
	}
	return nil
}

// RetainedError means that another PersistentVolume with the reclaim policy Retain has the volume. That policy decides
// about the data, so the released PersistentVolume is removed without DeleteVolume. If it waited instead, it would
// delete the volume as soon as the other one is removed.
type RetainedError struct{ handle, pv string }

func (e *RetainedError) Error() string {
	return fmt.Sprintf("volume %q is also the volume of PersistentVolume %s, whose reclaim policy is Retain", e.handle, e.pv)
}

// CheckUnshared returns an error if another PersistentVolume has the same volume and is not deleted too; a *RetainedError
// if one retains it. pvs are all PersistentVolumes with the volume, and unsavedPV is the name of one that is being
// created; empty for none.
func (d Deletion) CheckUnshared(pvs []*corev1.PersistentVolume, unsavedPV string) error {
	other := unsavedPV
	for _, pv := range pvs {
		switch {
		case pv.UID == d.PV.UID:
		case pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain:
			return &RetainedError{handle: d.Handle(), pv: pv.Name}
		case !volume.ShouldDelete(pv):
			other = pv.Name
		}
	}
	if other == "" {
		return nil
	}
	return fmt.Errorf("volume %q is also the volume of PersistentVolume %s and is not deleted before that one is", d.Handle(), other)
}

// ErrClaimExists means that a PersistentVolume is in the phase Released although its claim exists.
var ErrClaimExists = errors.New("the volume is not deleted while its claim exists")

// CheckUnclaimed returns ErrClaimExists if the claim may use the volume. claim is the one with the name in claimRef; nil
// for none. The phase Released does not tell: it lags behind when claimRef is pointed to another claim.
func (s Settings) CheckUnclaimed(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	if claim == nil || pv.Spec.ClaimRef == nil || claim.UID != pv.Spec.ClaimRef.UID {
		return nil
	}
	// A claim that got another volume while this one was created for it has never used it, and never can.
	boundElsewhere := claim.Spec.VolumeName != "" && claim.Spec.VolumeName != pv.Name
	if name, err := s.VolumeName(claim.UID); err == nil && name == pv.Name && boundElsewhere {
		return nil
	}
	return fmt.Errorf("%w: PersistentVolume %s refers to claim %s/%s", ErrClaimExists, pv.Name, claim.Namespace, claim.Name)
}

// EventDeletionWaits is for a deletion that waits for something that needs no repair.
func EventDeletionWaits(cause error) Event {
	return Event{Type: corev1.EventTypeNormal, Reason: "VolumeDelete", Message: cause.Error()}
}

// EventRetained is for a PersistentVolume that is removed without its volume.
func EventRetained(cause *RetainedError) Event {
	return Event{Type: corev1.EventTypeNormal, Reason: "VolumeKept", Message: fmt.Sprintf(
		"The PersistentVolume is removed and its volume is kept: %v", cause)}
}
