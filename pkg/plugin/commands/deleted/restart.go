package deleted

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// restarter runs the loop of --restart: it reads the cluster, decides one step, and takes it. All
// progress is stored in the cluster, so continuing after a killed run needs no code of its own.
type restarter struct {
	*undeleter
	input restartInput
	// outdatedPVs names the PVs that the last step was about. The next round reads them again.
	outdatedPVs sets.Set[string]
	// lastProgress is the last line that printProgress has printed.
	lastProgress string
}

// restartResult is how a restart has ended. Without refusals and an error, every claim is Bound or
// its volume is reserved.
type restartResult struct {
	// rescue is the last view of the claims.
	rescue   *rescue
	refusals []refusal
	err      error
	isDryRun bool
}

func (u *undeleter) newRestarter(requests []request, ifUID []string) *restarter {
	input := restartInput{
		requests:      requests,
		ifUID:         ifUID,
		initialClaims: sets.New[types.UID](),
	}
	for _, claim := range u.claims {
		input.initialClaims.Insert(claim.UID)
	}
	return &restarter{undeleter: u, input: input, outdatedPVs: u.volumeNames(requests...)}
}

// loop takes steps until none is left, one fails permanently, or ctx ends.
func (rs *restarter) loop(ctx context.Context) restartResult {
	end := restartResult{rescue: rs.rescueFor(rs.input)}
	awaited := "the API server"
	idleRounds := 0
	for ctx.Err() == nil {
		r, s, err := rs.decideStep(ctx)
		if err == nil {
			end.rescue = r
			end.refusals = s.refusals
			if s.action == stop {
				return end
			}
			err = rs.takeStep(ctx, r, &s)
		}

		idleRounds++
		switch {
		case ctx.Err() != nil:
			// The loop ends, and reports what it was waiting for instead of this round's error.
		case s.action == sendDryRuns && isPermanent(err):
			end.refusals = []refusal{dryRunRefusal(s.plan, err)}
			return end
		case isPermanent(err) && !apierr.OverQuota(err):
			// A quota error is retried, because the old claim counts against the quota until the
			// quota controller has noticed that it is gone.
			end.err = err
			return end
		case isOutdated(err):
			// The next round reads the changed object, and decides again.
		case err != nil:
			awaited = "the API server: " + err.Error()
			rs.printProgress("waiting for " + awaited)
		case s.action == await:
			awaited = s.awaited
		default:
			// The step has made progress, so the next one follows immediately.
			idleRounds = 0
		}
		pause(ctx, idleRounds)
	}

	end.err = fmt.Errorf("%w while waiting for %s", context.Cause(ctx), awaited)
	return end
}

// preview takes the place of loop with --dry-run. It only looks for refusals.
func (rs *restarter) preview(ctx context.Context) restartResult {
	rs.readWorkloads(ctx, rs.client, rs.namespace)
	r := rs.rescueFor(rs.input)
	end := restartResult{rescue: r, refusals: r.refusals(), isDryRun: true}
	if len(end.refusals) > 0 || rs.dryRun != dryRunServer {
		return end
	}

	failed, err := rs.dryRunAll(ctx, r)
	if err != nil {
		end.refusals = []refusal{dryRunRefusal(failed, err)}
	}
	return end
}

// decideStep returns the next step, and the view on which it rests. It reads and decides again
// until all PVs that the step depends on have been read in this call.
func (rs *restarter) decideStep(ctx context.Context) (view *rescue, next step, err error) {
	toRead := rs.outdatedPVs
	alreadyRead := sets.New[string]()
	for {
		if err := rs.refresh(ctx, rs.input.requests, toRead); err != nil {
			return nil, step{}, err
		}
		if err := rs.transientReadError(); err != nil {
			return nil, step{}, err
		}
		alreadyRead = alreadyRead.Union(toRead)

		view = rs.rescueFor(rs.input)
		next = view.next(rs.input)
		needed := view.dependencies(next)
		toRead = needed.Difference(alreadyRead)
		if len(toRead) == 0 {
			rs.outdatedPVs = needed.Union(view.volumeNames(next.plan.request))
			return view, next, nil
		}
	}
}

// takeStep carries out a step, and prints what it has done. If a dry run fails, it sets the step's
// plan to the plan that has failed.
func (rs *restarter) takeStep(ctx context.Context, r *rescue, s *step) error {
	p := s.plan
	var line string
	var err error
	switch s.action {
	case stop:
		// Nothing is left to do.
	case await:
		line = "waiting for " + s.awaited
	case setRetain:
		err = rs.setRetain(ctx, s.volume)
		if deleteguard.Retains(s.volume.pv) {
			line = "pv/" + s.volume.pv.Name + " set to Retain"
		}
	case reserveVolume:
		err = rs.reserve(ctx, p, &result{})
		line = "pv/" + p.pv.Name + " reserved for " + p.target.Name
	case sendDryRuns:
		s.plan, err = rs.dryRunAll(ctx, r)
		rs.input.dryRunsPassed = err == nil
	case beginRestart:
		_, err = rs.write(ctx, p.pv, p.reservePatch(r.restartRecordFor(p)))
		if p.state != reserved {
			line = "pv/" + p.pv.Name + " reserved for " + p.target.Name
		}
	case deleteClaim:
		err = rs.deleteClaim(ctx, p.existingClaim)
		line = "pvc/" + p.target.Name + " deleted"
	case deletePods:
		err = rs.deletePods(ctx, s.pods)
	case createClaim:
		err = rs.createClaim(ctx, p.ongoingRestart().Claim.claimFor(p))
		line = "pvc/" + p.target.Name + " created"
	case restoreManagers:
		err = rs.restoreManagers(ctx, p.existingClaim, p.ongoingRestart().Claim)
	case finishRestart:
		_, err = rs.write(ctx, p.pv, p.finishPatch())
		line = "pvc/" + p.target.Name + " is Bound to its old volume"
	}

	if err != nil {
		return err
	}
	rs.printProgress(line)
	return nil
}

// printProgress prints the line, unless it is empty or repeats the last one.
func (rs *restarter) printProgress(line string) {
	if line != "" && line != rs.lastProgress {
		rs.progress(line)
		rs.lastProgress = line
	}
}

// deletePods deletes the pods one after another, and stops at the first error.
func (rs *restarter) deletePods(ctx context.Context, pods []*corev1.Pod) error {
	for _, pod := range pods {
		if err := rs.deletePod(ctx, pod); err != nil {
			return err
		}
		rs.printProgress("pod/" + pod.Name + " deleted")
	}
	return nil
}

// deletePod deletes the pod instead of evicting it. No replacement can start until all pods of the
// claim are gone, so a PodDisruptionBudget would block the restart forever.
func (u *undeleter) deletePod(ctx context.Context, pod *corev1.Pod) error {
	return u.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, u.deleteOptions(pod.UID))
}

func (u *undeleter) deleteClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	return u.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Delete(ctx, claim.Name, u.deleteOptions(claim.UID))
}

// deleteOptions returns options with a precondition on the UID, so that a newer object of the same
// name isn't deleted.
func (u *undeleter) deleteOptions(uid types.UID) metav1.DeleteOptions {
	return metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}, DryRun: u.dryRun.option()}
}

func (u *undeleter) createClaim(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	opts := metav1.CreateOptions{FieldManager: fieldManager, DryRun: u.dryRun.option()}
	_, err := u.client.CoreV1().PersistentVolumeClaims(claim.Namespace).Create(ctx, claim, opts)
	return err
}

// restoreManagers gives the claim the managedFields of the saved copy.
func (u *undeleter) restoreManagers(ctx context.Context, claim *corev1.PersistentVolumeClaim, saved *savedClaim) error {
	client := u.client.CoreV1().PersistentVolumeClaims(claim.Namespace)
	patch := managersPatch(claim, saved.ManagedFields)
	_, err := client.Patch(ctx, claim.Name, types.MergePatchType, patch, metav1.PatchOptions{DryRun: u.dryRun.option()})
	return err
}
