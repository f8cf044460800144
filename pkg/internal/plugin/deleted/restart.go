package deleted

import (
	"cmp"
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
)

// restarter is the loop of --restart: read, decide one step, take it. A run that was killed needs no code of its own.
type restarter struct {
	*undeleter
	order order
	// outdated has the PersistentVolumes that the last step was about.
	outdated sets.Set[string]
	said     string
}

// ending is how the loop has ended. Without refusals and an error, every claim is Bound or its volume reserved.
type ending struct {
	rescue   *rescue
	refusals []refusal
	err      error
}

func (l *restarter) loop(ctx context.Context) ending {
	end, awaited := ending{rescue: l.rescueFor(l.order)}, "the API server"
	for idle := 0; ctx.Err() == nil; pause(ctx, idle) {
		r, s, err := l.decideStep(ctx)
		if err == nil {
			end.rescue = r
			if end.refusals = s.refusals; s.action == stop {
				return end
			}
			err = l.take(ctx, end.rescue, &s)
		}
		idle++
		switch {
		case ctx.Err() != nil:
		case s.action == rehearse && isLasting(err):
			end.refusals = []refusal{rehearsalRefusal(s.plan, err)}
			return end
		// The old claim counts against a quota until the quota controller has noticed that it is gone.
		case isLasting(err) && !apierr.OverQuota(err):
			end.err = err
			return end
		case isOutdated(err):
		case err != nil:
			awaited = "the API server: " + err.Error()
			l.say("waiting for " + awaited)
		case s.action == await:
			awaited = s.awaited
		default:
			idle = 0
		}
	}
	end.err = fmt.Errorf("%w while waiting for %s", context.Cause(ctx), awaited)
	return end
}

// decideStep returns the next step, and the view on which it rests. It decides again until all that the step depends on has
// just been read.
func (l *restarter) decideStep(ctx context.Context) (*rescue, step, error) {
	wanted, fresh := l.outdated, sets.New[string]()
	for {
		err := l.refresh(ctx, l.order.requests, wanted)
		if err = cmp.Or(err, l.passingError()); err != nil {
			return nil, step{}, err
		}
		r := l.rescueFor(l.order)
		s := r.next(l.order)
		fresh = fresh.Union(wanted)
		needed := r.dependencies(s)
		if wanted = needed.Difference(fresh); len(wanted) == 0 {
			l.outdated = needed.Union(r.volumeNames(s.plan.request))
			return r, s, nil
		}
	}
}

// isOutdated reports whether a write has failed because somebody else, such as a second run, changed the object first.
func isOutdated(err error) bool {
	return apierrors.IsConflict(err) || apierrors.IsNotFound(err) || apierrors.IsAlreadyExists(err)
}

// isLasting reports whether it is pointless to try again. Other errors are retried, because the application may be down.
func isLasting(err error) bool {
	return (apierr.Refused(err) || apierr.Denied(err)) && !isOutdated(err)
}

func rehearsalRefusal(p plan, err error) refusal {
	refused := refusal{plan: p, cause: fmt.Sprintf("a dry run failed: %v. Fix that, and run the command again", err)}
	if mayLackPermission(err) {
		refused.wayOut = handOver
	}
	return refused
}

// pause waits longer with each round that has brought no progress, up to a second.
func pause(ctx context.Context, idleRounds int) {
	select {
	case <-ctx.Done():
	case <-time.After(min(time.Duration(idleRounds)*50*time.Millisecond, time.Second)):
	}
}

// say prints a line of progress, unless it would repeat the last one.
func (l *restarter) say(line string) {
	if line != "" && line != l.said {
		l.progress(line)
		l.said = line
	}
}

// take carries out a step. If a rehearsal fails, it sets the plan of the step to the one that has failed.
func (l *restarter) take(ctx context.Context, r *rescue, s *step) (err error) {
	p, line := s.plan, ""
	switch s.action {
	case stop:
	case await:
		line = "waiting for " + s.awaited
	case setRetain:
		err = l.setRetain(ctx, s.volume)
		if guard.Retains(s.volume.pv) {
			line = "pv/" + s.volume.pv.Name + " set to Retain"
		}
	case reserveVolume:
		var done result
		line, err = "pv/"+p.pv.Name+" reserved for "+p.target.Name, l.reserve(ctx, p, &done)
		l.doubts[p.pv.Name] = cmp.Or(done.Doubt, l.doubts[p.pv.Name])
	case rehearse:
		s.plan, err = l.rehearseAll(ctx, r)
		l.order.rehearsed = err == nil
	case beginRestart:
		if p.state != reserved {
			line = "pv/" + p.pv.Name + " reserved for " + p.target.Name
		}
		_, err = l.write(ctx, p.pv, p.reservePatch(r.record(p)))
	case deleteClaim:
		line, err = "pvc/"+p.target.Name+" deleted", l.deleteClaim(ctx, p.existing)
	case deletePods:
		for _, pod := range s.pods {
			if err := l.deletePod(ctx, pod); err != nil {
				return err
			}
			l.say("pod/" + pod.Name + " deleted")
		}
	case createClaim:
		line, err = "pvc/"+p.target.Name+" created", l.createClaim(ctx, p.begun().Claim.claimFor(p))
	case restoreManagers:
		err = l.restoreManagers(ctx, p.existing, p.begun().Claim)
	case finishRestart:
		line = "pvc/" + p.target.Name + " is Bound to its old volume"
		_, err = l.write(ctx, p.pv, p.finishPatch())
	}
	if err == nil {
		l.say(line)
	}
	return err
}

// rehearseAll returns the first plan whose dry run fails.
func (u *undeleter) rehearseAll(ctx context.Context, r *rescue) (plan, error) {
	for _, p := range filter(r.plans, r.hasDeletionsAhead) {
		if err := u.rehearse(ctx, r, p); err != nil {
			return p, err
		}
	}
	return plan{}, nil
}

// preview takes the place of the loop with --dry-run.
func (l *restarter) preview(ctx context.Context) ending {
	l.readWorkloads(ctx, l.client, l.namespace)
	r := l.rescueFor(l.order)
	end := ending{rescue: r, refusals: r.refusals()}
	if len(end.refusals) == 0 && l.dryRun == dryRunServer {
		if p, err := l.rehearseAll(ctx, r); err != nil {
			end.refusals = []refusal{rehearsalRefusal(p, err)}
		}
	}
	return end
}

// deleteOptions make sure that a successor with the same name is not deleted.
func (u *undeleter) deleteOptions(uid types.UID) metav1.DeleteOptions {
	return metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}, DryRun: u.dryRun.option()}
}

func (u *undeleter) deleteClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	return u.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(ctx, claim.Name, u.deleteOptions(claim.UID))
}

// deletePod doesn't evict. No replacement can start until all pods of the claim are gone, so a disruption budget would
// block the restart forever.
func (u *undeleter) deletePod(ctx context.Context, pod *corev1.Pod) error {
	return u.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, u.deleteOptions(pod.UID))
}

func (u *undeleter) createClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	options := metav1.CreateOptions{FieldManager: fieldManager, DryRun: u.dryRun.option()}
	_, err := u.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Create(ctx, claim, options)
	return err
}

func (u *undeleter) restoreManagers(ctx context.Context, claim *corev1.PersistentVolumeClaim, saved *savedClaim) error {
	patch, options := managersPatch(claim, saved.ManagedFields), metav1.PatchOptions{DryRun: u.dryRun.option()}
	_, err := u.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Patch(ctx, claim.Name, types.MergePatchType, patch, options)
	return err
}
