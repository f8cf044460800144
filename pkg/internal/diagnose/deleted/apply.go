package deleted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/diagnose/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/options"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
)

// undeleter carries out plans.
type undeleter struct {
	*snapshot
	client *connection
	// dryRun is the option of that name for all writes.
	dryRun []string
	// program begins a command of ours, and sameCluster has the flags of all commands.
	program, sameCluster string
}

func (u *undeleter) refresh(ctx context.Context, caller *options.Options, namespace string) error {
	s, err := read(ctx, u.client, caller, namespace)
	if err != nil {
		return err
	}
	s.readNamespaces(ctx, u.client, namespace)
	u.snapshot = s
	return nil
}

// undelete serves one request. If the volume changes before the write, all is read and judged again.
func (u *undeleter) undelete(ctx context.Context, r request) (result, error) {
	const maxAttempts = 5
	for attempt := 1; ; attempt++ {
		done, err := u.attempt(ctx, r)
		if !apierrors.IsConflict(err) || attempt == maxAttempts {
			return done, err
		}
		if err := u.refresh(ctx, u.caller, u.namespace); err != nil {
			return done, err
		}
	}
}

// attempt returns how far it has got, also with an error.
func (u *undeleter) attempt(ctx context.Context, r request) (result, error) {
	done := result{Namespace: r.Namespace, Claim: r.Claim, Volume: r.PV, Outcome: outcomeRefused}
	v, err := u.choose(r)
	if several, ok := errors.AsType[severalError](err); ok {
		done.Candidates = u.entries(several)
	}
	if err != nil {
		return done, err
	}
	done.Claim, done.Volume = v.claim.Name, v.pv.Name
	_, _, done.DeleteAt = v.deletion(u.now)
	p, err := u.plan(v, r)
	if err != nil {
		return done, err
	}
	done.Claim, done.Outcome = p.target.Name, outcomeFailed
	if p.writes {
		if err := u.write(ctx, v.pv.Name, p.patch); err != nil {
			return done, err
		}
	}
	done.Outcome, done.DeleteAt = outcomeReserved, time.Time{}
	done.Doubt, done.notes = u.confirm(ctx, p), []string{v.sidecarNote()}
	if distrust := u.distrust(v); distrust != "" && v.lacksClaim() {
		done.notes = append(done.notes, "The "+distrust+".")
	}
	if err := u.finish(ctx, p, r); err != nil {
		return done, err
	}
	if p.binds || p.creates {
		done.Outcome = outcomeBound
	}
	done.Next = u.next(p, r)
	return done, nil
}

func (u *undeleter) write(ctx context.Context, pvName string, patch func() ([]byte, error)) error {
	body, err := patch()
	if err == nil {
		_, err = u.client.CoreV1().PersistentVolumes().Patch(ctx, pvName, types.MergePatchType, body, metav1.PatchOptions{DryRun: u.dryRun})
	}
	switch {
	case err == nil:
		return nil
	case apierrors.IsNotFound(err):
		return errors.New("the PersistentVolume has just been deleted")
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%w. Nothing has changed: ask an administrator, who may patch persistentvolumes", err)
	}
	return fmt.Errorf("%w. A countdown may still run: repeat the command", err)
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
	if err := u.write(ctx, v.pv.Name, p.receiptPatch); err != nil {
		return p.safe.doubt + ", which a repeat of this command may not notice"
	}
	return p.safe.doubt
}

// finish does what follows the reservation.
func (u *undeleter) finish(ctx context.Context, p plan, r request) error {
	if p.creates {
		if u.namespaces[p.target.Namespace].missing {
			return fmt.Errorf("the claim is not created: create namespace %s, and repeat the command", p.target.Namespace)
		}
		claims := u.client.CoreV1().PersistentVolumeClaims(p.target.Namespace)
		if _, err := claims.Create(ctx, undo.ClaimFor(p.pv, p.target.Name), metav1.CreateOptions{DryRun: u.dryRun}); err != nil {
			return fmt.Errorf("the claim is not created: %w. Remove the cause, and repeat the command", err)
		}
		return nil
	}
	if r.PV == "" || p.binds || len(u.byClaim[p.target]) < 2 {
		return nil
	}
	// No write can be conditional on two objects, so somebody may have chosen another volume at the same moment.
	all, err := listPVs(ctx, u.client)
	if err != nil {
		return fmt.Errorf("look for a second reservation: %w", err)
	}
	return checkNoRival(all, p.pv.Name, p.target)
}

// next says what the user has to do for the application to get its data.
func (u *undeleter) next(p plan, r request) string {
	switch {
	case p.binds, p.creates:
		return "Use the claim in a pod. Kubernetes may take some seconds to show it as Bound. Deleting the claim releases its volume again."
	case p.existing == nil:
		return "Deploy the application again. A claim of the old name gets the volume if it asks for no more than that offers."
	case !hasOtherVolume(p.existing, p.pv):
		return fmt.Sprintf("Claim %s is pending. It gets the volume if that fits, unless it gets a new one first. To see which, run: kubectl get pvc -n %s %s%s",
			p.target, p.target.Namespace, p.target.Name, u.sameCluster)
	}
	command := undo.UndeleteAs(u.program, p.pv.Name, "NAME")
	if r.trustNamespace {
		command += " --trust-namespace"
	}
	return fmt.Sprintf("Claim %s has another volume, and keeps it. Only the next claim of that name gets the old one, and deleting "+
		"the present claim can erase what was written since. To use both volumes, run: %s%s", p.target, command, u.sameCluster)
}
