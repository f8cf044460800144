package provisioning

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Need says whether a volume must be created for a PersistentVolumeClaim.
type Need int

const (
	// NoVolume means that the claim needs no volume until it changes.
	NoVolume Need = iota
	// NoVolumeFailed is like NoVolume, but counts as a failure in external-provisioner's metrics.
	NoVolumeFailed
	// MissingClass means that the claim's StorageClass does not exist.
	MissingClass
	// NewVolume means that the claim needs a volume now.
	NewVolume
)

// Candidate is a claim that may need a volume, and has no CreateVolume operation in progress.
type Candidate struct {
	Claim *corev1.PersistentVolumeClaim
	// Class is the claim's StorageClass, or nil if it does not exist.
	Class *storagev1.StorageClass
	// ExistingPV is the PersistentVolume that has the name of the claim's volume, under the current
	// flags or earlier ones. It is nil if there is none.
	ExistingPV *corev1.PersistentVolume
}

// needCheck is a condition that must hold before a volume is created.
type needCheck struct {
	Check
	holds func(s Settings, c Candidate) bool
	// needIfFalse is the result if the condition does not hold. It defaults to NoVolume.
	needIfFalse Need
	// ignored, if set, is the metric label for a claim that is ignored because this check fails.
	ignored IgnoreReason
	// cause returns why the condition does not hold.
	cause func(s Settings, c Candidate) string
}

// needChecks lists the conditions in order. Each relies on the earlier ones. The result NoVolume
// causes no event and no retry. CONTRIBUTING.md says how to add a check, and what bypasses them.
var needChecks = []needCheck{
	{
		Check: Check{"ClaimUnbound", "the PVC is not bound"},
		holds: func(_ Settings, c Candidate) bool { return c.Claim.Spec.VolumeName == "" },
		cause: func(_ Settings, c Candidate) string {
			return fmt.Sprintf("the PVC has PersistentVolume %s", c.Claim.Spec.VolumeName)
		},
	},
	{
		Check: Check{"ProvisionerMatches", "the PVC names this driver as its provisioner"},
		holds: func(s Settings, c Candidate) bool { return s.Ours(c.Claim) },
		cause: explainOtherProvisioner,
	},
	{
		Check: Check{"ClaimNotDeleted", "the PVC is not being deleted"},
		holds: func(_ Settings, c Candidate) bool { return c.Claim.DeletionTimestamp == nil },
		cause: func(_ Settings, c Candidate) string {
			return "the PVC is being deleted since " + c.Claim.DeletionTimestamp.UTC().Format("2006-01-02 15:04:05 MST")
		},
	},
	{
		Check:       Check{"StorageClassExists", "the StorageClass exists"},
		holds:       func(_ Settings, c Candidate) bool { return c.Class != nil },
		needIfFalse: MissingClass,
		cause:       explainMissingClass,
	},
	{
		Check: Check{"NodeSelected", "a node is selected if the StorageClass waits for the first consumer"},
		holds: func(_ Settings, c Candidate) bool { return !c.waitsForNode() },
		cause: func(_ Settings, c Candidate) string {
			return fmt.Sprintf(
				"StorageClass %q waits for the first pod that uses the PVC, and the scheduler has selected no node",
				c.Class.Name)
		},
	},
	{
		Check: Check{"NoPersistentVolume", "the PVC has no PersistentVolume yet"},
		holds: func(_ Settings, c Candidate) bool {
			return c.ExistingPV == nil || c.ExistingPV.Spec.ClaimRef == nil ||
				c.ExistingPV.Spec.ClaimRef.UID != c.Claim.UID
		},
		needIfFalse: NoVolumeFailed,
		ignored:     IgnoredBinding,
		cause: func(_ Settings, c Candidate) string {
			return fmt.Sprintf("PersistentVolume %s exists (phase %s) and waits to be bound by kube-controller-manager",
				c.ExistingPV.Name, c.ExistingPV.Status.Phase)
		},
	},
	{
		Check:       Check{"StorageClassMatches", "the StorageClass names this driver"},
		holds:       func(s Settings, c Candidate) bool { return s.Serves(c.Class.Provisioner) },
		needIfFalse: NoVolumeFailed,
		ignored:     IgnoredClass,
		cause: func(s Settings, c Candidate) string {
			return fmt.Sprintf("StorageClass %q names provisioner %q, not driver %q",
				c.Class.Name, c.Class.Provisioner, s.Driver)
		},
	},
}

// NeedChecks returns the checks of Settings.Need in order.
func NeedChecks() []Check { return checksOf(needChecks, func(c needCheck) Check { return c.Check }) }

// NeedResult is the result of Settings.Need.
type NeedResult struct {
	Need Need
	// Passed is the number of NeedChecks that passed before the first failure.
	Passed int
	// Cause says why that check failed. It is empty if all checks passed.
	Cause string
	// Ignored is the reason for the metric of ignored claims, or empty if the claim is not counted.
	Ignored IgnoreReason
}

// Need determines whether the claim needs a volume now and, if it doesn't, why not.
func (s Settings) Need(c Candidate) NeedResult {
	for i := range needChecks {
		if check := &needChecks[i]; !check.holds(s, c) {
			return NeedResult{Need: check.needIfFalse, Passed: i, Cause: check.cause(s, c), Ignored: check.ignored}
		}
	}
	return NeedResult{Need: NewVolume, Passed: len(needChecks)}
}

// WaitsForConsumer reports whether the binding mode of the class is WaitForFirstConsumer.
func WaitsForConsumer(class *storagev1.StorageClass) bool {
	return class.VolumeBindingMode != nil && *class.VolumeBindingMode == storagev1.VolumeBindingWaitForFirstConsumer
}

func (c Candidate) waitsForNode() bool {
	return WaitsForConsumer(c.Class) && c.Claim.Annotations[wellknown.AnnSelectedNode] == ""
}

func explainMissingClass(_ Settings, c Candidate) string {
	if name := volume.ClassName(c.Claim); name != "" {
		return fmt.Sprintf("StorageClass %q does not exist", name)
	}
	return "the PVC names no StorageClass"
}

// explainOtherProvisioner says why a claim does not name this driver as its provisioner.
func explainOtherProvisioner(s Settings, c Candidate) string {
	provisioner := volume.Provisioner(c.Claim)
	switch migratedTo := c.Claim.Annotations[wellknown.AnnMigratedTo]; {
	case provisioner == "" && c.Class != nil && c.waitsForNode():
		return fmt.Sprintf(
			"StorageClass %q waits for the first pod that uses the PVC: kube-controller-manager sets the provisioner when the scheduler has selected a node",
			c.Class.Name)
	case provisioner == "" && c.Class == nil:
		return explainMissingClass(s, c) + ", so kube-controller-manager has not set the provisioner"
	case provisioner == "":
		return "kube-controller-manager has not set the provisioner (annotation " +
			wellknown.AnnStorageProvisioner + ")"
	case migratedTo != "" && migratedTo != s.Driver:
		return fmt.Sprintf("provisioner %q was migrated to driver %q, not to %q", provisioner, migratedTo, s.Driver)
	case provisioner == s.InTree:
		return fmt.Sprintf(
			"the provisioner is the in-tree plugin %q, and the PVC was not migrated to driver %q (annotation %s)",
			provisioner, s.Driver, wellknown.AnnMigratedTo)
	}
	return fmt.Sprintf("the provisioner is %q, not driver %q", provisioner, s.Driver)
}
