package provisioning

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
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
	// SameHandle has all PersistentVolumes with the volume of PV, including PV. The controllers leave this field and the
	// next three empty, because their table of guards judges the other volumes.
	SameHandle []*corev1.PersistentVolume
	// UnsavedPV is the name of a PersistentVolume that is being created for the volume; empty for none.
	UnsavedPV string
	// Volume is the volume of PV. SamePlace has the volumes with other handles that may have its data, and those with
	// its handle that are Delayed.
	Volume    Volume
	SamePlace []Volume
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

// deleteRequestCheck is a condition for a deletion. apply returns an error if it does not hold, and else sets fields of the deletion.
type deleteRequestCheck struct {
	Check
	apply func(f DeletionFacts, s Settings, t Translator, d *Deletion) error
}

var deleteRequestChecks = []deleteRequestCheck{
	{Check{"PersistentVolumeTranslated", "the PersistentVolume belongs to the driver, or can be translated to CSI"}, checkPVTranslation},
	{Check{"VolumeAccessible", "the volume is accessible from this node"}, checkAccessible},
	{Check{"DriverCapable", "the driver has the required capabilities"}, checkDeletionCapabilities},
	{Check{"SecretResolved", "the name of the deletion secret can be resolved"}, setDeletionSecret},
	{Check{"VolumeUnshared", "no other PersistentVolume has the volume"}, checkUnshared},
}

// DeletionChecks returns the checks of PlanDeletion in their order.
func DeletionChecks() []Check {
	return checksOf(deleteRequestChecks, func(c deleteRequestCheck) Check { return c.Check })
}

// PlanDeletion returns how the volume is deleted, and how many of the DeletionChecks passed before the first error. The outcome of an error is
// NotOurs if another instance deletes the volume. translator may be nil.
func PlanDeletion(f DeletionFacts, s Settings, translator Translator) (d Deletion, passed int, err error) {
	d = Deletion{PV: f.PV, AsCSI: f.PV}
	for i := range deleteRequestChecks {
		if err := deleteRequestChecks[i].apply(f, s, translator, &d); err != nil {
			return d, i, err
		}
	}
	return d, len(deleteRequestChecks), nil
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
		d.Note = err.Error()
		d.Warning = fmt.Errorf("deleting PersistentVolume %s without a secret: %w", f.PV.Name, err)
	case err != nil:
		return fmt.Errorf("secret for deleting PersistentVolume %s: %w", f.PV.Name, err)
	case ref != nil && len(allowed) > 0 && !slices.Contains(allowed, ref.Namespace):
		d.Warning = fmt.Errorf("secret %s/%s is not read: its namespace is not among --deletion-secret-namespaces; deleting without a secret", ref.Namespace, ref.Name)
	default:
		d.Secret = ref
		d.Note = note
	}
	return nil
}

// ErrClaimExists means that a PersistentVolume is in the phase Released although its claim exists.
var ErrClaimExists = errors.New("the volume is not deleted while its PVC exists")

// CheckUnclaimed returns ErrClaimExists if the claim may use the volume, or asks for it by name. claim is one in the
// namespace of claimRef; nil for none. The phase Released does not tell: it lags behind when claimRef is pointed to
// another claim.
func (s Settings) CheckUnclaimed(pv *corev1.PersistentVolume, claim *corev1.PersistentVolumeClaim) error {
	if claim == nil || pv.Spec.ClaimRef == nil {
		return nil
	}
	if claim.UID != pv.Spec.ClaimRef.UID {
		if claim.Spec.VolumeName != pv.Name || s.isPopulatorHelper(claim, pv) {
			return nil
		}
		// A claim from a backup has a new UID, so Kubernetes does not bind it. Its user wants the data back.
		return fmt.Errorf("%w: PVC %s/%s requests PersistentVolume %s. A file restore into that PVC would overwrite the data. To bind the two, run: %s",
			ErrClaimExists, claim.Namespace, claim.Name, pv.Name, hint.Command(remedy.Bind(pv, claim)))
	}
	// A claim that got another volume while this one was created for it has never used it, and never can.
	boundElsewhere := claim.Spec.VolumeName != "" && claim.Spec.VolumeName != pv.Name
	if boundElsewhere && s.NamedForItsClaim(pv) {
		return nil
	}
	return fmt.Errorf("%w: PersistentVolume %s refers to PVC %s/%s", ErrClaimExists, pv.Name, claim.Namespace, claim.Name)
}

// isPopulatorHelper reports whether a volume populator had the volume created for this claim, and has
// handed it to the one in claimRef. Such a helper is named like prime-<UID>. It can stay behind as
// Lost, although nobody wants the data back.
func (s Settings) isPopulatorHelper(claim *corev1.PersistentVolumeClaim, pv *corev1.PersistentVolume) bool {
	helper := &corev1.ObjectReference{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID}
	target := string(pv.Spec.ClaimRef.UID)
	return target != "" && strings.HasSuffix(claim.Name, target) && s.isNamedFor(pv.Name, helper)
}

// EventDeletionWaits is for a deletion that waits for something that needs no repair.
func EventDeletionWaits(cause error) Event {
	return Event{Type: corev1.EventTypeNormal, Reason: "VolumeDelete", Message: cause.Error()}
}
