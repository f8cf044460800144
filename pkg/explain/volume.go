package explain

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// VolumeExplanation is the Explanation of the deletion of a PersistentVolume.
type VolumeExplanation struct {
	Explanation
	// PV is the explained PersistentVolume. Read-only.
	PV *corev1.PersistentVolume
	// Finalizer is the change of our finalizer on PV that comes first.
	Finalizer volume.FinalizerChange
	// Request is the DeleteVolume request without secrets; nil if the driver would not be called.
	Request *csi.DeleteVolumeRequest
	// Secret is read for the call; nil for none.
	Secret *corev1.SecretReference

	record *operations.Record // that delays the deletion; nil for none
	// undo has the commands that bring the data back: a patch, and two that create a claim, which only help if
	// needsClaim. afterPatch says what follows the patch.
	undo       []string
	afterPatch string
	needsClaim bool
}

// PersistentVolume explains whether the volume of a PersistentVolume would be deleted now. It has the limits and errors of Claim.
func (x *Explainer) PersistentVolume(ctx context.Context, name string) (*VolumeExplanation, error) {
	pv := x.Reader.Cache.PV(name)
	if pv == nil {
		return nil, fmt.Errorf("PersistentVolume %s: %w", name, ErrNoObject)
	}
	e := &VolumeExplanation{PV: pv, Explanation: Explanation{Answer: AnswerNothing}}
	records, unseen := x.records(ctx)
	if record, found := waits.RecordOf(pv, records); found {
		e.record = &record
	}
	x.explainVolume(e)
	if unseen != nil {
		e.doubt(checkRecordCleared, unseen.Error())
	}
	if e.failed(checkDelayOver) { // no sidecar is needed until then
		return e, x.addUndo(ctx, e)
	}
	events, _ := x.observeEvents(ctx, &e.Explanation, pv) // The explanation has the error.
	e.LastFailure = (*Failure)(waits.LastFailure(events))
	switch {
	case e.failed("VolumeDetached"):
		x.observeDetach(ctx, e)
	case e.failed("DriverMatches"):
		e.Status = StatusUnknown
	case e.Answer == AnswerNothing && !waits.VolumeWaits(pv):
		e.Status = StatusIdle
	}
	x.observeSidecar(&e.Explanation, e.record)
	switch {
	case e.failed(checkRecordCleared) && e.Cause == "": // a sidecar is there to clear it
		e.Status = StatusWaiting
	case e.record != nil && !e.failed(checkRecordCleared):
		e.tellf("The operation has finished, but %s.", waits.OfFinished(*e.record, time.Now()).Cause)
	}
	x.conclude(&e.Explanation)
	return e, nil
}

// checkRecordCleared is the type of a check.
const checkRecordCleared = "RecordCleared"

// observeDetach adds the error of a failed detach. The cache does not keep the status of VolumeAttachments, and the
// sidecar's role may only list them.
func (x *Explainer) observeDetach(ctx context.Context, e *VolumeExplanation) {
	var attachments []*storagev1.VolumeAttachment
	for _, cached := range x.Reader.Cache.AttachmentsOf(e.PV.Name) {
		named := metav1.SingleObject(metav1.ObjectMeta{Name: cached.Name})
		live, err := x.Reader.Client.StorageV1().VolumeAttachments().List(ctx, named)
		if err != nil {
			e.addObserved("NoDetachError", "no detach has failed", CheckUnknown, waits.Unreadable("list volumeattachments", err))
			return
		}
		if len(live.Items) > 0 {
			attachments = append(attachments, &live.Items[0])
		}
	}
	if w, _ := waits.Detach(attachments); w.Level == waits.Blocked {
		e.Cause = w.Cause
	}
}

// explainVolume runs the checks of the controller.
func (x *Explainer) explainVolume(e *VolumeExplanation) {
	pv := e.PV
	checks := volume.DeletionChecks()
	e.addStage(stageEligibility, provisioning.Check{Type: "DriverMatches", Statement: "the PersistentVolume belongs to this driver"})
	for _, check := range checks {
		e.addStage(stageEligibility, provisioning.Check{Type: check.Type, Statement: check.Name})
	}
	e.addStage(stageEligibility, provisioning.Check{Type: "ClaimDeleted", Statement: "its claim does not exist any more"},
		provisioning.Check{Type: checkDelayOver, Statement: "it has no delete delay, or that is over"},
		provisioning.Check{Type: checkRecordCleared, Statement: "no record of its CreateVolume call delays the deletion"})
	e.addStage(stageRequest, append(provisioning.DeletionChecks(), provisioning.Check{Type: "VolumeDetached", Statement: "the volume is attached to no node"})...)
	if !x.Reader.Settings.OursPV(pv) {
		e.setResults(stageEligibility, 0, x.otherOwner(pv))
		return
	}
	if e.Finalizer = volume.NeededFinalizerChange(pv); e.Finalizer != volume.KeepFinalizer {
		e.notef("The finalizer %s is changed first: %s.", wellknown.FinalizerPV, e.Finalizer)
	}
	for i, check := range checks {
		if !check.Passes(pv) {
			e.setResults(stageEligibility, 1+i, check.Cause(pv))
			return
		}
	}
	if err := x.checkUnclaimed(pv); err != nil {
		e.setResults(stageEligibility, 1+len(checks), err.Error())
		e.notef("The PersistentVolume is evaluated again when it changes, and with exponential backoff, at most %s.", x.RetryMax)
		return
	}
	if cause := x.explainDelay(e); cause != "" {
		e.setResults(stageEligibility, 2+len(checks), cause)
		return
	}
	if e.record != nil {
		e.setResults(stageEligibility, 3+len(checks), waits.OfFinished(*e.record, time.Now()).Cause)
		e.Answer = AnswerWait
		e.tellf("\"csi-provisioner operations forget -n %s %s\" ends the wait; a call that still runs may then leak the volume.",
			e.record.Lease.Namespace, e.record.Lease.Name)
		return
	}
	e.setResults(stageEligibility, 4+len(checks), "")
	x.explainCall(e)
}

// checkUnclaimed returns an error if the claim of pv exists, or that of another released PersistentVolume with its volume.
func (x *Explainer) checkUnclaimed(pv *corev1.PersistentVolume) error {
	for _, same := range append(x.Reader.PVsByHandle(x.Reader.HandleOf(pv)), pv) {
		if !volume.ShouldDelete(same) {
			continue
		}
		claim := x.Reader.Cache.Claim(same.Spec.ClaimRef.Namespace, same.Spec.ClaimRef.Name)
		if err := x.Reader.Settings.CheckUnclaimed(same, claim); err != nil {
			return err
		}
	}
	return nil
}

// explainCall explains the call of DeleteVolume.
func (x *Explainer) explainCall(e *VolumeExplanation) {
	d, passed, err := provisioning.PlanDeletion(x.Reader.DeletionFacts(e.PV, ""), x.Reader.Settings, x.Reader.Translator)
	if err != nil {
		e.setResults(stageRequest, passed, err.Error())
		if _, retained := errors.AsType[*provisioning.RetainedError](err); retained {
			e.tellf("The PersistentVolume is removed without a call of the driver, and gets an event. The volume is kept.")
		} else if errors.Is(err, provisioning.ErrDelayed) {
			e.Answer, e.Status = AnswerWait, StatusWaiting
		} else if outcome.Of(err) == outcome.NotOurs {
			e.Status = StatusUnknown // another node's
		} else {
			e.Answer = AnswerRefuse
			e.notef("The PersistentVolume gets an event with the cause. It is tried again after %s, then with exponential backoff, at most %s.", x.RetryStart, x.RetryMax)
		}
		return
	}
	if d.Note != "" {
		e.tellf("No secret: %s.", d.Note)
	}
	if d.Warning != nil {
		e.tellf("The PersistentVolume gets an event: %v.", d.Warning)
	}
	switch {
	case x.Reader.Settings.Capabilities.PublishUnpublish, x.Surroundings != nil && len(x.Surroundings.Assumed) > 0:
	case x.Reader.Node != "":
		e.notef("VolumeAttachments are not checked: the driver lacks PUBLISH_UNPUBLISH_VOLUME.")
	default:
		e.notef("VolumeAttachments are checked only if they may be read: the driver lacks PUBLISH_UNPUBLISH_VOLUME.")
	}
	e.Request, e.Secret = d.Request(nil), d.Secret
	if err := x.Reader.CheckDetached(e.PV); err != nil {
		e.setResults(stageRequest, passed, err.Error())
		e.Answer = AnswerWait
		e.notef("It is evaluated again when the VolumeAttachment is deleted, and with exponential backoff, at most %s.", x.RetryMax)
		return
	}
	e.setResults(stageRequest, passed+1, "")
	e.Answer = AnswerDelete
	if d.Secret != nil {
		e.notef("Before the call, secret %s/%s is read. If it does not exist or access is denied, the call is made without it.", d.Secret.Namespace, d.Secret.Name)
	}
	e.notef("When the driver has deleted the volume, the PersistentVolume is deleted and its finalizer %s removed.", wellknown.FinalizerPV)
	e.notef("When the driver fails, the PersistentVolume gets an event, and the call is repeated after %s, then with exponential backoff, at most %s.", x.RetryStart, x.RetryMax)
}

// otherOwner returns why the PersistentVolume does not belong to this driver.
func (x *Explainer) otherOwner(pv *corev1.PersistentVolume) string {
	this := x.Reader.Settings.Driver
	switch by, known := pv.Annotations[wellknown.AnnProvisionedBy]; {
	case known && !x.Reader.Settings.Serves(by):
		return fmt.Sprintf("it was provisioned by %q, and this is driver %q", by, this)
	case pv.Spec.CSI != nil:
		return fmt.Sprintf("its driver is %q, and this is driver %q", pv.Spec.CSI.Driver, this)
	}
	return fmt.Sprintf("it does not name driver %q", this)
}
