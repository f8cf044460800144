package deleted

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/query"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// undeleter carries out plans.
type undeleter struct {
	*snapshot
	client *connection
	dryRun dryRun
	// progress prints a line immediately, before the report.
	progress func(line string)
	// holdSignals is the function of that name.
	holdSignals func(context.Context) (release func())
	// retained and recreated have the names of the PersistentVolumes on which this command has set Retain, and that it has recreated.
	retained, recreated sets.Set[string]
	// doubts say, by PersistentVolume, why a write of this command may have come too late.
	doubts map[string]string
	// leftMissing reports that this command may have removed a PersistentVolume without creating it again.
	leftMissing bool
}

func (o *undeleteCommand) newUndeleter(s *snapshot, c *connection) *undeleter {
	s.reverted = sets.New[string]()
	return &undeleter{
		snapshot: s, client: c, dryRun: o.dryRun, retained: sets.New[string](), recreated: sets.New[string](), doubts: map[string]string{},
		progress: func(line string) { fmt.Fprintln(o.Stderr, query.Visible(line)) }, holdSignals: holdSignals,
	}
}

// readAgain replaces the snapshot with a new one of the whole cluster.
func (u *undeleter) readAgain(ctx context.Context) error {
	s, err := read(ctx, u.client, u.caller, u.namespace)
	if err == nil {
		s.reverted = u.reverted
		u.snapshot = s
	}
	return err
}

// retry calls attempt. If a volume has changed before a write, it reads everything again and repeats the call.
func (u *undeleter) retry(ctx context.Context, attempt func() error) error {
	const maxAttempts = 5
	for n := 1; ; n++ {
		if err := attempt(); !apierrors.IsConflict(err) || n == maxAttempts {
			return err
		}
		if err := u.readAgain(ctx); err != nil {
			return err
		}
	}
}

// undelete serves the requests. explicit reports that the user has named them, which can make them contradict each other.
func (u *undeleter) undelete(ctx context.Context, requests []request, explicit bool) (results []*result) {
	conflicts := map[request]error{}
	if explicit {
		conflicts = u.conflicts(requests)
	}
	// Any pod can stop at any moment, so all volumes are protected before anything else happens.
	unsaved := u.protect(ctx, requests, conflicts)
	for _, r := range requests {
		if errors.Is(unsaved[r], errNameTaken) { // What has the name now must not pass for the rescued volume.
			done := u.newResult(plan{request: r})
			done.conclude(unsaved[r])
			results = append(results, done)
			continue
		}

		var done *result
		err := u.retry(ctx, func() (err error) {
			done, err = u.attempt(ctx, r, unsaved[r], conflicts[r])
			return err
		})
		if !explicit && errors.Is(err, errBound) { // The claim is back, which is all that was asked for.
			done.Outcome = outcomeSkipped
		}
		done.conclude(err)
		u.reportReverted(done, r)
		u.describeRelated(done, r, u.retained)
		if u.recreated.Has(done.Volume) && !r.repairs(u.named(done.Volume)) {
			done.notes = append(done.notes, "PersistentVolume "+done.Volume+" was Terminating too, and has been recreated for the same volume.")
		}
		results = append(results, done)
	}
	return results
}

// retain sets Retain on each volume of the requested name that is endangered.
func (u *undeleter) retain(ctx context.Context, r request) error {
	for _, v := range u.endangered(r) {
		if err := u.setRetain(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

func (u *undeleter) setRetain(ctx context.Context, v *volume) error {
	written, err := u.write(ctx, v.pv, v.retainPatch())
	if err != nil {
		return fmt.Errorf("the reclaim policy could not be set to Retain, so the data can be erased when the PVC and its pods are gone: %w", err)
	}
	v.pv = written.DeepCopy()
	if u.dryRun == dryRunClient { // Nothing was sent.
		v.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	if !guard.Retains(v.pv) {
		u.reverted.Insert(v.pv.Name)
		return nil
	}

	u.retained.Insert(v.pv.Name)
	// Without a claim, only the attachment has kept the volume, and the write was not conditional on that.
	if v.heldBy == nil && v.awaitsDetach() && !u.isStillAttached(ctx, v) {
		u.doubts[v.pv.Name] = "it may have been detached before it got the reclaim policy Retain"
	}
	return nil
}

// isStillAttached is false if the attachments cannot be read.
func (u *undeleter) isStillAttached(ctx context.Context, v *volume) bool {
	return slices.ContainsFunc(v.attachments, func(known *storagev1.VolumeAttachment) bool {
		list := u.client.StorageV1().VolumeAttachments().List
		live, err := locate.All[storagev1.VolumeAttachment](ctx, locate.Named("volumeattachments", known.Name), list)
		return err == nil && len(live) == 1 && live[0].UID == known.UID
	})
}

// attempt returns how far it has got, even with an error. unsaved is the request's result of protect, and conflict a reason
// to refuse it. Both may be nil.
func (u *undeleter) attempt(ctx context.Context, r request, unsaved, conflict error) (*result, error) {
	failure := cmp.Or(u.retain(ctx, r), unsaved)
	u.readWorkloads(ctx, u.client, r.Namespace)
	p, err := u.decide(r)
	p = p.doubting(u.doubts)
	done := u.newResult(p)
	switch err = cmp.Or(failure, conflict, err); {
	case failure != nil, errors.Is(err, errPodsUnknown), errors.Is(err, errAttachmentsUnknown):
		return done, err
	case err != nil:
		done.Outcome = outcomeRefused
		return done, err
	case p.situation == volumeTerminating, r.recreates(p.volume) && !u.recreated.Has(p.pv.Name):
		if u.isReverted(p.volume) { // reportReverted adds the cause.
			return done, errNotRecreated
		}
		return done, fmt.Errorf("%w, because it changed while the command ran", errNotRecreated)
	case r.repairs(p.volume): // finishRepairs waits for the PVC.
		done.plan = p
		done.Outcome = outcomeBound
		return done, nil
	case p.onlyRetains != nil:
		done.plan, done.Outcome = p, outcomeRetained
		return done, p.onlyRetains
	}
	return done, u.reserve(ctx, p, done)
}

// reserve carries out the plan, and records its progress in done.
func (u *undeleter) reserve(ctx context.Context, p plan, done *result) error {
	done.Claim = p.target.Name
	stored := p.pv
	if p.writes {
		var err error
		if stored, err = u.write(ctx, p.pv, p.reservePatch(p.begun())); err != nil {
			return err
		}
	}
	done.Outcome, done.DeleteAt = outcomeReserved, time.Time{}
	done.Doubt = cmp.Or(u.confirm(ctx, p), p.loss)
	done.notes = []string{p.sidecarNote()}

	// A webhook can revert Retain on any write. But one dry run doesn't see the Retain of another.
	isRetainUnsaved := u.dryRun != dryRunNone && u.retained.Has(p.pv.Name)
	if guard.Retains(p.pv) && !guard.Retains(stored) && !isRetainUnsaved {
		u.reverted.Insert(p.pv.Name)
		p.pv = stored
	}
	if distrust := u.distrust(p.volume); distrust != "" && p.lacksClaim() {
		done.notes = append(done.notes, "The "+distrust+".")
	}
	if err := u.finish(ctx, p); err != nil {
		return err
	}
	if p.binds() || p.creates() {
		done.Outcome = outcomeBound
	}
	if done.Doubt != "" {
		p.safe = safety{doubt: done.Doubt}
	}
	done.plan = p
	return nil
}

// write patches the PersistentVolume, and returns the new version.
func (u *undeleter) write(ctx context.Context, pv *corev1.PersistentVolume, patch mergePatch) (*corev1.PersistentVolume, error) {
	body, err := json.Marshal(patch)
	if err == nil && u.dryRun != dryRunClient {
		pv, err = u.client.CoreV1().PersistentVolumes().Patch(ctx, pv.Name, types.MergePatchType, body, metav1.PatchOptions{DryRun: u.dryRun.option()})
	}
	switch {
	case err == nil:
		return pv, nil
	case apierrors.IsNotFound(err):
		return nil, errors.New("the PersistentVolume has just been deleted. " + ifRecreatedEarlier)
	case apierrors.IsForbidden(err):
		return nil, withAdministrator(err)
	}
	return nil, fmt.Errorf("%w. The volume may still be deleted: run the command again", err)
}

// confirm returns why the data may be gone although the write has succeeded; "" if it is safe. A sidecar that may not
// write PersistentVolumes deletes without a mark, so the conditional write alone proves nothing.
func (u *undeleter) confirm(ctx context.Context, p plan) (doubt string) {
	written := u.client.now()
	if !p.safe.covers(written) {
		return p.safe.doubt
	}
	if p.state != released || guard.Retains(p.pv) || p.class == nil {
		return ""
	}
	// Somebody may have shortened the delay since the class was read.
	classes, err := locate.ReadClasses(ctx, u.client)
	if err != nil {
		return fmt.Sprintf("its delete delay cannot be confirmed: %v", err)
	}
	v := *p.volume
	v.class = cmp.Or(classes[v.class.Name], v.class)
	p.safe = v.safety(u.now)
	if p.safe.covers(written) {
		return ""
	}
	if _, err := u.write(ctx, v.pv, withReceipt(p.newReceipt(nil), "")); err != nil {
		return p.safe.doubt + ", which another run of this command might not notice"
	}
	return p.safe.doubt
}

// finish does what follows the reservation.
func (u *undeleter) finish(ctx context.Context, p plan) error {
	if p.creates() {
		if u.namespaces[p.target.Namespace].missing {
			return fmt.Errorf("the PVC was not created: create namespace %s, and run the command again", p.target.Namespace)
		}
		if u.dryRun == dryRunClient {
			return nil
		}
		claims := u.client.CoreV1().PersistentVolumeClaims(p.target.Namespace)
		if _, err := claims.Create(ctx, undo.ClaimFor(p.pv, p.target.Name), metav1.CreateOptions{DryRun: u.dryRun.option()}); err != nil {
			return fmt.Errorf("the PVC was not created: %w. Fix the cause, and run the command again", err)
		}
		return nil
	}
	if p.request.PV == "" || p.binds() || len(u.byClaim[p.target]) < 2 {
		return nil
	}
	// No write can be conditional on two objects, so somebody may have chosen another volume at the same moment.
	all, err := listPVs(ctx, u.client)
	if err != nil {
		return fmt.Errorf("look for a second reservation: %w", err)
	}
	return checkNoRival(all, p.pv.Name, p.target)
}
