package explain

import (
	"context"
	"fmt"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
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

	// undo has the kubectl commands that bring the data back: a patch, and two that create a claim. They make none of
	// the checks of undelete, so only the JSON output has them.
	undo []string
	// undelete is our command that does all that; empty if it would refuse.
	undelete string
}

// PersistentVolume explains whether the volume of a PersistentVolume would be deleted now. It has the limits and errors of Claim.
func (x *Explainer) PersistentVolume(ctx context.Context, name string) (*VolumeExplanation, error) {
	pv, err := x.readVolume(ctx, name)
	if err != nil {
		return nil, err
	}
	e := &VolumeExplanation{PV: pv, Explanation: Explanation{Answer: AnswerNothing, clock: x.clock}}
	f, record, unseen := x.volumeFacts(ctx, e)
	w, facts, verdict := waits.OfVolume(f)
	x.explainVolume(e, verdict)
	if unseen != nil {
		e.doubt(guard.RecordCleared, unseen.Error())
	}
	switch e.wait = w; {
	case waits.IsDeletedInUse(pv):
		e.rephrase("PhaseReleased", w.Cause)
		e.adopt(w)
	case e.Status != "":
	case locate.VolumeDriver(pv) == locate.NoDriver && !waits.VolumeWaits(pv):
		e.Status, e.Cause = StatusIdle, "it is not the volume of a CSI driver, and its phase is "+string(pv.Status.Phase)
	case verdict.Guard.Type == guard.DriverMatches:
		e.Status = StatusUnknown // another driver's
	case !waits.VolumeWaits(pv):
		e.Status = StatusIdle
	case verdict.Action != guard.Delete && e.failed(verdict.Guard.Type), w.Reason == waits.ReasonNodeCleanup:
		e.adopt(w)
	}
	needsNoRepair := (w.Level == waits.Intended && !f.KeepsWorking) || verdict.Operation
	if needsNoRepair && e.Status == StatusBlocked && w.Level < waits.Failing {
		e.Status = StatusWaiting
	}
	x.noteRetention(ctx, e)
	isAskedFor := verdict.Claim != nil && verdict.Claim.UID != pv.Spec.ClaimRef.UID
	if verdict.InOwnDelay() || isAskedFor {
		return e, x.addUndo(ctx, e, facts, verdict) // No sidecar is needed for now.
	}
	x.observeSidecar(&e.Explanation, f.Sidecar, record)
	if record != nil && !verdict.Operation { // Otherwise the record is the cause already, and its wait ends by itself.
		e.tellf("The operation has finished, but %s.", waits.OfFinished(*record, f.Now).Cause)
	}
	e.tellRetry(x.RetryMax, "retry the deletion now, which erases the data", remedy.RetryDeletion(pv.Name))
	x.conclude(&e.Explanation)
	return e, nil
}

// readVolume returns the cached PersistentVolume. If that isn't the volume of a CSI driver, the cache
// keeps too little of it to show that it was deleted under its PVC, so the API server is asked.
func (x *Explainer) readVolume(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	cached := x.Reader.Cache.PV(name)
	if cached == nil {
		return nil, fmt.Errorf("PersistentVolume %s: %w", name, ErrNoObject)
	}
	if locate.VolumeDriver(cached) != locate.NoDriver {
		return cached, nil
	}

	live, err := x.Reader.LivePV(ctx, cached)
	if err != nil || waits.IsDeletedInUse(live) {
		return live, err
	}
	return cached, nil
}

// noteRetention adds what the guards do not say, because such a volume has no delay to wait for.
func (x *Explainer) noteRetention(ctx context.Context, e *VolumeExplanation) {
	switch retained := guard.Retains(e.PV); {
	case retained && e.PV.Status.Phase == corev1.VolumeReleased:
		isLost := x.tellLoss(ctx, e)
		if !isLost {
			e.undelete = x.undeleteCommand(e.PV, nil)
		}
	case !retained && delay.IsTemporary(e.PV):
		e.tellf("It has no delete delay while it has the annotation %s: it was created for a temporary PVC.", wellknown.AnnTemporary)
	case !retained && e.Status == StatusIdle && e.PV.Status.Phase == corev1.VolumeBound && e.PV.Spec.ClaimRef != nil:
		e.tellf("Deleting the PVC can erase the data. To see when, run %s",
			hint.Plugin("explain -n "+hint.Word(e.PV.Spec.ClaimRef.Namespace)+" "+hint.Word(e.PV.Spec.ClaimRef.Name)))
	}
}

// volumeFacts gathers the facts as the deleter does from its caches. record delays the deletion, and is nil for none.
// unseen is why records may be missing.
func (x *Explainer) volumeFacts(ctx context.Context, e *VolumeExplanation) (f waits.VolumeFacts, record *operations.Record, unseen error) {
	reader := x.Reader
	f = waits.VolumeFacts{
		Objects: reader.Objects(), Volume: reader.VolumeOf(e.PV), Now: x.clock.Now(), RetryMax: x.RetryMax, IgnoreDelays: x.runsOriginal(),
	}
	f.KeepsWorking = x.follow(ctx, metav1.NamespaceAll).KeepsWorking(e.PV)
	f.Records, unseen = x.records(ctx)
	if found, ok := waits.RecordOf(e.PV, f.Records); ok {
		record = &found
	}
	events, err := x.observeEvents(ctx, &e.Explanation, e.PV)
	f.Attempts = waits.Attempts{Sidecar: x.deleterOf(ctx, e.PV, record), Failure: waits.LastFailure(events), EventsErr: err}
	e.LastFailure = (*Failure)(f.Failure)
	// The cache does not keep the status of VolumeAttachments, and the sidecar's role may only list them.
	for _, cached := range reader.Cache.AttachmentsOf(e.PV.Name) {
		named := locate.Named("volumeattachments", cached.Name)
		live, err := locate.All[storagev1.VolumeAttachment](ctx, named, reader.Client.StorageV1().VolumeAttachments().List)
		if err != nil {
			e.addObserved("NoDetachError", "no detach has failed", CheckUnknown, waits.Unreadable("list volumeattachments", err))
			break
		}
		f.Attachments = append(f.Attachments, live...)
	}
	return f, record, unseen
}

func (x *Explainer) deleterOf(ctx context.Context, pv *corev1.PersistentVolume, record *operations.Record) locate.Health {
	workloads := ptr.Deref(x.Surroundings, Surroundings{}).workloads
	return x.follow(ctx, metav1.NamespaceAll).DeleterOf(pv, workloads, func(node string) locate.Health { return x.health(node, record) })
}

func (x *Explainer) runsOriginal() bool { return x.Surroundings != nil && x.Surroundings.original }

// explainVolume sets the checks and the answer. The checks are the deleter's guards, and between them those of the request.
func (x *Explainer) explainVolume(e *VolumeExplanation, v guard.Verdict) {
	isUnshared := func(c provisioning.Check) bool { return c.Type == guard.VolumeUnshared }
	guards, observed := guard.Checks(), e.Checks
	eligibility := slices.IndexFunc(guards, isUnshared)
	e.Checks = nil
	e.addStage(stageEligibility, guards[:eligibility]...)
	e.addStage(stageRequest, slices.Concat(slices.DeleteFunc(provisioning.DeletionChecks(), isUnshared), guards[eligibility:])...)
	e.Checks = append(e.Checks, observed...)
	if v.Guard.Type != guard.DriverMatches {
		if e.Finalizer = volume.NeededFinalizerChange(e.PV); e.Finalizer != volume.KeepFinalizer {
			e.notef("The finalizer %s is changed first: %s.", wellknown.FinalizerPV, e.Finalizer)
		}
	}
	if v.Passed >= eligibility && !x.explainRequest(e, v) {
		return
	}
	e.passUntil(v.Guard.Type, fmt.Sprint(v.Cause))
	switch {
	case v.Action == guard.Delete:
		e.Answer = AnswerDelete
		e.notef("When the driver has deleted the volume, the PersistentVolume is deleted and its finalizer %s removed.", wellknown.FinalizerPV)
		e.notef("If the driver fails, the PersistentVolume gets an event, and the call is repeated %s.", x.backoff())
	case v.Action == guard.HandOver:
		e.tellf("The PersistentVolume is removed without calling the driver. The volume is kept until the last PersistentVolume that has its data is deleted.")
	case v.Action == guard.Keep:
		e.tellf("The PersistentVolume is removed without calling the driver, and gets an event. The volume is kept.")
	case v.Action == guard.Ignore, v.Claim != nil:
	default:
		e.Answer = AnswerWait
	}
}

// explainRequest adds the DeleteVolume request, and reports whether it can be made.
func (x *Explainer) explainRequest(e *VolumeExplanation, v guard.Verdict) bool {
	d, passed, err := provisioning.PlanDeletion(x.Reader.RequestFacts(e.PV), x.Reader.Settings, x.Reader.Translator)
	if err != nil {
		e.passUntil(provisioning.DeletionChecks()[passed].Type, err.Error())
		if outcome.Of(err) == outcome.NotOurs {
			e.Status = StatusUnknown // another node's
			return false
		}
		e.Answer = AnswerRefuse
		e.notef("The PersistentVolume gets an event with the cause. It is retried %s.", x.backoff())
		return false
	}
	if v.Action != guard.Delete && v.Attachment == nil { // The driver may never be called.
		return true
	}
	e.Request, e.Secret = d.Request(nil), d.Secret
	if d.Note != "" {
		e.tellf("No secret: %s.", d.Note)
	}
	if d.Warning != nil {
		e.tellf("The PersistentVolume gets an event: %v.", d.Warning)
	}
	if d.Secret != nil {
		e.notef("Before the call, Secret %s/%s is read. If it does not exist or access is denied, the call is made without it.", d.Secret.Namespace, d.Secret.Name)
	}
	switch {
	case x.Reader.Settings.Capabilities.PublishUnpublish, x.Surroundings != nil && len(x.Surroundings.Assumed) > 0:
	case x.Reader.Node != "":
		e.notef("VolumeAttachments are not checked: the driver lacks PUBLISH_UNPUBLISH_VOLUME.")
	default:
		e.notef("VolumeAttachments are checked only if the sidecar has permission to read them: the driver lacks PUBLISH_UNPUBLISH_VOLUME.")
	}
	return true
}
