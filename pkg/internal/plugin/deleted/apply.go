package deleted

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// undeleter carries out plans.
type undeleter struct {
	*snapshot
	client *connection
	dryRun dryRun
	// retained has the names of the PersistentVolumes on which this command has set Retain.
	retained sets.Set[string]
}

// retry calls attempt. If a volume has changed before a write, it reads everything again and repeats the call.
func (u *undeleter) retry(ctx context.Context, attempt func() error) error {
	const maxAttempts = 5
	for n := 1; ; n++ {
		if err := attempt(); !apierrors.IsConflict(err) || n == maxAttempts {
			return err
		}
		s, err := read(ctx, u.client, u.caller, u.namespace)
		if err != nil {
			return err
		}
		u.snapshot = s
	}
}

// undelete serves the requests. explicit reports that the user has named them, which can make them contradict each other.
func (u *undeleter) undelete(ctx context.Context, requests []request, explicit bool) (results []*result) {
	// Any pod can stop at any moment, so all volumes get Retain before anything else happens.
	for _, r := range requests {
		_ = u.retry(ctx, func() error { return u.retain(ctx, r) }) // attempt tries again, and reports the error.
	}
	conflicts := map[request]error{}
	if explicit {
		conflicts = u.conflicts(requests)
	}
	for _, r := range requests {
		var done *result
		err := u.retry(ctx, func() (err error) {
			done, err = u.attempt(ctx, r, conflicts[r])
			return err
		})
		if !explicit && errors.Is(err, errBound) { // The claim is back, which is all that was asked for.
			done.Outcome = outcomeSkipped
		}
		done.conclude(err)
		u.describeRelated(done, r, u.retained)
		results = append(results, done)
	}
	return results
}

// retain sets Retain on each volume of the requested name that a deleted claim still has.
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
	v.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain // --dry-run=client has sent nothing.
	u.retained.Insert(v.pv.Name)
	return nil
}

// attempt returns how far it has got, even with an error. conflict is a reason to refuse the request; nil for none.
func (u *undeleter) attempt(ctx context.Context, r request, conflict error) (*result, error) {
	retainErr := u.retain(ctx, r)
	u.readWorkloads(ctx, u.client, r.Namespace)
	p, err := u.decide(r)
	done := u.newResult(p)
	switch err = cmp.Or(retainErr, conflict, err); {
	case retainErr != nil, errors.Is(err, errPodsUnknown):
		return done, err
	case err != nil:
		done.Outcome = outcomeRefused
		return done, err
	case p.situation == volumeTerminating:
		done.plan = p
		where := ""
		if handle := provisioning.CSIHandle(p.pv); handle != "" {
			where = fmt.Sprintf(" as volume %q", handle)
		}
		return done, errors.New("the PersistentVolume is being deleted too, and disappears with the PVC. With Retain, its data stays in the storage system" + where)
	case p.onlyRetains != nil:
		done.plan, done.Outcome = p, outcomeRetained
		return done, p.onlyRetains
	}
	return done, u.reserve(ctx, p, done)
}

// reserve carries out the plan, and records its progress in done.
func (u *undeleter) reserve(ctx context.Context, p plan, done *result) error {
	done.Claim = p.target.Name
	if p.writes {
		if _, err := u.write(ctx, p.pv, p.reservePatch(p.begun())); err != nil {
			return err
		}
	}
	done.Outcome, done.DeleteAt = outcomeReserved, time.Time{}
	done.Doubt, done.notes = u.confirm(ctx, p), []string{p.sidecarNote()}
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
		return nil, errors.New("the PersistentVolume has just been deleted, so " + dataIsGone)
	case apierrors.IsForbidden(err):
		return nil, fmt.Errorf("%w. Ask an administrator who has permission to patch persistentvolumes", err)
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
