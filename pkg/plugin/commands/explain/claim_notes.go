package explain

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the notes that tell the user what the provisioner does next with a claim.

// noteNextEvaluation adds when the provisioner looks again at a claim that gets no volume now.
func (x *Explainer) noteNextEvaluation(expl *ClaimExplanation, need provisioning.Need) {
	switch {
	case need == provisioning.MissingClass:
		expl.addWideNotef("It is retried %s, and when the StorageClass is created.", x.describeBackoff())
	case needsVolume(expl.Claim):
		expl.addWideNotef("The PVC is evaluated again when it changes.")
	}
}

// noteFailedAttempt adds what follows an attempt that ends with err before the driver is called.
func (x *Explainer) noteFailedAttempt(expl *ClaimExplanation, err error) {
	hasSelectedNode := expl.Claim.Annotations[wellknown.AnnSelectedNode] != ""
	switch {
	case outcome.Of(err) == outcome.NotOurs:
		expl.addNotef("A volume populator is expected to provision the PVC, which gets one event about that.")
	case outcome.Of(err) == outcome.Reschedule && hasSelectedNode:
		expl.addNotef("The PVC gets an event with the cause, and its selected node is removed, " +
			"so that the scheduler selects one again.")
	default:
		expl.addWideNotef("The PVC gets an event with the cause. It is retried %s, and when the PVC changes.",
			x.describeBackoff())
	}

	if provisioning.ReasonOf(err) == provisioning.ReasonAttributes {
		expl.addNotef("It is retried within seconds when its VolumeAttributesClass appears.")
	}
}

// noteCreateCall adds what happens before and after the CreateVolume call. expl.Plan must be set.
func (x *Explainer) noteCreateCall(expl *ClaimExplanation) {
	if note := expl.Plan.SourceNote(); note != "" {
		expl.addNotef("Placement: %s.", note)
	}
	x.noteStepsBeforeCreate(expl)
	x.noteStepsAfterCreate(expl)
}

// noteStepsBeforeCreate adds what the provisioner reads and writes before it calls the driver.
func (x *Explainer) noteStepsBeforeCreate(expl *ClaimExplanation) {
	if expl.needsSourceFinalizer() {
		dataSource := expl.Plan.Source
		expl.addWideNotef("Before the call, %s %s/%s gets the finalizer %s.",
			dataSource.KindName, dataSource.Namespace, dataSource.Name, expl.SourceFinalizer)
	}
	if secret := expl.Plan.Secrets.Provisioner; secret != nil {
		expl.addWideNotef("Before the call, Secret %s/%s is read.", secret.Namespace, secret.Name)
	}

	// An operation that is resumed has its record already.
	recordsOperations := x.Operations != nil && !x.Operations.ReadOnly
	if recordsOperations && expl.Answer != AnswerResume {
		expl.addWideNotef("Before the call, the operation is recorded in a Lease.")
	}
}

// noteStepsAfterCreate adds what the provisioner does if the call succeeds, and if it fails.
func (x *Explainer) noteStepsAfterCreate(expl *ClaimExplanation) {
	plan := expl.Plan

	// The PersistentVolume of a migrated StorageClass is saved as an in-tree volume.
	inTreeForm := ""
	if plan.Translated {
		inTreeForm = fmt.Sprintf(" in the form of %s", x.Reader.Settings.InTree)
	}
	policy := ptr.Deref(plan.Class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete)
	expl.addWideNotef("When the driver has created the volume, "+
		"PersistentVolume %s is saved for the PVC%s, with reclaim policy %s.",
		plan.Request.GetName(), inTreeForm, policy)

	retry := "the call is repeated " + x.describeBackoff()
	if plan.Reschedulable {
		retry += "; for RESOURCE_EXHAUSTED the selected node is removed from the PVC, " +
			"so that the scheduler selects another"
	}
	expl.addWideNotef("If the driver fails, the PVC gets an event, and %s.", retry)
}
