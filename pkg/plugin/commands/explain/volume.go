package explain

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/operations"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/follow"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// VolumeExplanation is the Explanation of the deletion of a PersistentVolume.
type VolumeExplanation struct {
	Explanation
	// PV is the explained PersistentVolume. It must not be modified.
	PV *corev1.PersistentVolume
	// Finalizer is how the sidecar changes its finalizer on PV before it does anything else.
	Finalizer volume.FinalizerChange
	// Request is the DeleteVolume request without secrets. It is nil if the driver would not be called.
	Request *csi.DeleteVolumeRequest
	// Secret is the Secret that is read for the call, or nil.
	Secret *corev1.SecretReference

	// undoCommands are the kubectl commands that bring the data back: a patch, and two that create a
	// claim. They make none of the checks of the command undelete, so the table doesn't show them.
	undoCommands []hint.Line
	// undeleteCommand is the plugin's command that brings the data back. It is zero if that command
	// would refuse the volume.
	undeleteCommand hint.Line
	// eraseCommand erases a volume that its shield holds. It is zero if csi-provisioner would not do that.
	eraseCommand hint.Line
}

// PersistentVolume explains whether the volume of a PersistentVolume would be deleted now. Like
// Claim, it writes nothing and never reads the contents of Secrets. It returns ErrNoObject if the
// PersistentVolume does not exist. Any other error is about an object that cannot be read.
func (x *Explainer) PersistentVolume(ctx context.Context, name string) (*VolumeExplanation, error) {
	pv, err := x.readVolume(ctx, name)
	if err != nil {
		return nil, err
	}
	expl := &VolumeExplanation{
		PV:     pv,
		Answer: AnswerNothing,
		clock:  x.clock,
	}
	facts, record, recordsErr := x.volumeFacts(ctx, expl)

	// The verdict is that of the deleter's guards, which are the conditions for deleting a volume.
	wait, guardFacts, verdict := waits.OfVolume(facts)
	expl.wait = wait
	if facts.IsHeldByShield() {
		x.explainHeldByShield(ctx, expl, guardFacts, verdict, recordsErr)
		return expl, nil
	}

	x.explainVerdict(expl, verdict)
	if facts.SkipsSharingChecks() {
		expl.skip(deleteguard.SharingChecks())
	}
	if recordsErr != nil {
		expl.downgradeToUnknown(deleteguard.RecordCleared, recordsErr.Error())
	}
	expl.setStatusFromVerdict(verdict)
	if expl.Status == StatusBlocked && needsNoRepair(wait, verdict, facts) {
		expl.Status = StatusWaiting
	}
	x.noteRival(expl, verdict)
	x.noteRetention(ctx, expl)
	expl.noteSentDeletion()
	if x.Reader.Settings.OursPV(pv) {
		expl.noteStaleShield(pv)
	}

	isWantedByOtherClaim := verdict.Claim != nil && verdict.Claim.UID != pv.Spec.ClaimRef.UID
	if verdict.InOwnDelay() || isWantedByOtherClaim {
		// The volume is kept for now, so it doesn't matter whether a sidecar is running.
		return expl, x.addUndoAdvice(ctx, expl, guardFacts, verdict)
	}

	x.observeSidecar(&expl.Explanation, facts.Sidecar, record)
	// If the operation holds the deletion up, its record is the cause already, and needs no note.
	if record != nil && !verdict.Operation {
		expl.addNotef("The operation has finished, but %s.", waits.OfFinished(*record, facts.Now).Cause)
	}
	facts.Namespaces = follow.New(ctx, x.Reader.Client, facts.Volume.Claim.Namespace).Namespaces
	if lost := facts.LostNamespace(); lost != "" {
		expl.addNotef("%s.", lost)
	}
	expl.noteRetryCommand(x.RetryMax, "retry the deletion now, which erases the data", remedy.RetryDeletion(pv.Name))
	x.conclude(&expl.Explanation)
	return expl, nil
}

// readVolume returns the PersistentVolume, normally from the cache.
func (x *Explainer) readVolume(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	cached := x.Reader.Cache.PV(name)
	if cached == nil {
		return nil, fmt.Errorf("PersistentVolume %s: %w", name, ErrNoObject)
	}
	if locate.VolumeDriver(cached) != locate.NoDriver {
		return cached, nil
	}

	// The cache keeps too little of a volume without a CSI driver to show whether it was deleted
	// while a claim is bound to it.
	live, err := x.Reader.LivePV(ctx, cached)
	if err != nil || waits.IsDeletedInUse(live) {
		return live, err
	}
	return cached, nil
}

// volumeFacts gathers the facts as the deleter does from its caches, and adds what the events tell
// to expl. record is the record of the volume's CreateVolume operation, which delays the deletion,
// or nil. recordsErr is why records may be missing, and doesn't make the facts invalid.
func (x *Explainer) volumeFacts(
	ctx context.Context, expl *VolumeExplanation,
) (facts waits.VolumeFacts, record *operations.Record, recordsErr error) {
	pv := expl.PV
	facts = waits.VolumeFacts{
		Objects:      x.guardObjects(),
		Volume:       x.Reader.VolumeOf(pv),
		Now:          x.clock.Now(),
		RetryMax:     x.RetryMax,
		Serving:      x.serving(),
		KeepsWorking: x.relatedObjects(ctx, metav1.NamespaceAll).KeepsWorking(pv),
	}
	facts.Objects.AttachmentsOf = x.cachedAttachments

	facts.Records, recordsErr = x.operationRecords(ctx)
	if found, ok := waits.RecordOf(pv, facts.Records); ok {
		record = &found
	}

	events, eventsErr := x.observeEvents(ctx, &expl.Explanation, pv)
	facts.Events = events
	facts.Attempts = waits.Attempts{
		Sidecar:   x.deleterHealth(ctx, pv, record),
		Failure:   waits.LastFailure(events),
		EventsErr: eventsErr,
	}
	expl.LastFailure = facts.Failure

	attachments, err := x.readAttachments(ctx, pv)
	if err != nil {
		expl.addClusterCheck("NoDetachError", "no detach has failed",
			CheckUnknown, waits.Unreadable("list volumeattachments", err))
	}
	facts.Attachments = attachments
	return facts, record, recordsErr
}

// guardObjects returns the caches as the guards need them. Unless the caller has selected a node, they
// have the PVs of all nodes, of which a sidecar in node deployment heeds only some.
func (x *Explainer) guardObjects() deleteguard.Objects {
	isPerNode := x.Surroundings != nil && slices.ContainsFunc(x.Surroundings.workloads, (*locate.Deployed).PerNode)
	if isPerNode && x.Reader.Node == "" {
		return waits.OnItsNode(x.Reader.Objects())
	}
	return x.Reader.Objects()
}

// cachedAttachments returns the volume's VolumeAttachments sorted by name, because messages name the
// first one.
func (x *Explainer) cachedAttachments(pvName string) []*storagev1.VolumeAttachment {
	attachments := slices.Clone(x.Reader.Cache.AttachmentsOf(pvName))
	query.Sort(attachments, func(a, b *storagev1.VolumeAttachment) int { return strings.Compare(a.Name, b.Name) })
	return attachments
}

// readAttachments reads the volume's VolumeAttachments from the API server, because the cache does
// not keep their status. With an error, it returns those that it has read so far.
func (x *Explainer) readAttachments(
	ctx context.Context, pv *corev1.PersistentVolume,
) ([]*storagev1.VolumeAttachment, error) {
	var attachments []*storagev1.VolumeAttachment
	for _, cached := range x.cachedAttachments(pv.Name) {
		// The sidecar's role may allow list but not get.
		byName := locate.Named("volumeattachments", cached.Name)
		list := x.Reader.Client.StorageV1().VolumeAttachments().List
		live, err := locate.All[storagev1.VolumeAttachment](ctx, byName, list)
		if err != nil {
			return attachments, err
		}
		attachments = append(attachments, live...)
	}
	return attachments, nil
}

// deleterHealth returns the state of the sidecar that has to delete the volume. record may be nil.
func (x *Explainer) deleterHealth(
	ctx context.Context, pv *corev1.PersistentVolume, record *operations.Record,
) locate.Health {
	var workloads []*locate.Deployed
	if x.Surroundings != nil {
		workloads = x.Surroundings.workloads
	}

	healthOnNode := func(node string) locate.Health { return x.sidecarHealth(node, record) }
	return x.relatedObjects(ctx, metav1.NamespaceAll).DeleterOf(pv, workloads, healthOnNode)
}

// setStatusFromVerdict sets the status if it follows from the verdict and e.wait. If the deletion
// is up to the sidecar, it leaves the status to conclude.
func (e *VolumeExplanation) setStatusFromVerdict(verdict deleteguard.Verdict) {
	pv := e.PV
	if waits.IsDeletedInUse(pv) {
		e.replaceFailureCause("PhaseReleased", e.wait.Cause)
		e.setStatusFromWait(e.wait)
		return
	}
	if e.Status != "" {
		return // explainDeleteRequest has found that the volume belongs to another node.
	}

	awaitsDeletion := waits.VolumeWaits(pv)
	isHeldByGuard := verdict.Action != deleteguard.Delete && e.hasFailed(verdict.Guard.Type)
	switch {
	case locate.VolumeDriver(pv) == locate.NoDriver && !awaitsDeletion:
		e.Status = StatusIdle
		e.Cause = "it is not the volume of a CSI driver, and its phase is " + string(pv.Status.Phase)
	case verdict.Guard.Type == deleteguard.DriverMatches:
		e.Status = StatusUnknown // The volume belongs to another driver.
	case !awaitsDeletion:
		e.Status = StatusIdle
	case isHeldByGuard, e.wait.Reason == waits.ReasonNodeCleanup:
		e.setStatusFromWait(e.wait)
	case e.wait.Reason == waits.ReasonCachesLag && e.Answer == AnswerDelete:
		e.Answer = AnswerWait
		e.setStatusFromWait(e.wait)
	}
}

// needsNoRepair reports whether a deletion waits as intended, or only for the volume's own
// CreateVolume operation, whose wait ends by itself.
func needsNoRepair(wait waits.Wait, verdict deleteguard.Verdict, facts waits.VolumeFacts) bool {
	if wait.Level >= waits.Failing {
		return false
	}

	// KeepsWorking marks a PersistentVolume that was deleted while in use, which is not intended.
	isIntended := wait.Level == waits.Intended && !facts.KeepsWorking
	return isIntended || verdict.Operation
}

// noteRetention adds how the data is protected if the volume is not waiting for a delete delay.
// The verdict says nothing about these cases.
func (x *Explainer) noteRetention(ctx context.Context, expl *VolumeExplanation) {
	pv := expl.PV
	if deleteguard.Retains(pv) {
		if pv.Status.Phase == corev1.VolumeReleased {
			x.addUndeleteForRetained(ctx, expl)
		}
		return
	}

	isBound := pv.Status.Phase == corev1.VolumeBound && pv.Spec.ClaimRef != nil
	switch {
	case delay.IsTemporary(pv):
		expl.addNotef("It has no delete delay while it has the annotation %s: it was created for a temporary PVC.",
			wellknown.AnnTemporary)
	case isBound && expl.Status == StatusIdle:
		claimRef := pv.Spec.ClaimRef
		expl.addNotef("Deleting the PVC can erase the data. To see when, run %s",
			hint.Plugin("explain -n %s %s", claimRef.Namespace, claimRef.Name))
	}
}

// noteRival adds that another sidecar may not keep a volume that csi-provisioner keeps.
func (x *Explainer) noteRival(expl *VolumeExplanation, verdict deleteguard.Verdict) {
	if !x.serving().HasRival || shield.Has(expl.PV) {
		return
	}
	if verdict.InOwnDelay() {
		expl.addNotef("Note that %s.", retention.NoPromise)
	} else if verdict.Action == deleteguard.Keep || verdict.Action == deleteguard.HandOver {
		expl.addNotef("That holds only for csi-provisioner. Another sidecar may serve the driver, and erase the volume.")
	}
}

// noteSentDeletion adds what an earlier DeleteVolume call means for a volume that isn't due now.
func (e *VolumeExplanation) noteSentDeletion() {
	if e.Answer == AnswerDelete {
		return
	}
	if waits.SentSinceRelease(e.PV) {
		e.addNotef("Its data may be gone: %s.", waits.DescribeSent(e.PV))
	}
	if waits.MayStillDelete(e.PV, time.Time{}, e.clock.Now()) {
		e.addNotef("A new PVC with its directory or handle may have to wait: %s.", waits.DescribeHold(e.PV))
	}
}
