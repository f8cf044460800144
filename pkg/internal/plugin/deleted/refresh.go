package deleted

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
)

// volumeNames returns the names of the PersistentVolumes that the requests are about.
func (s *snapshot) volumeNames(requests ...request) sets.Set[string] {
	names := sets.New[string]()
	for _, r := range requests {
		for _, v := range s.related(r) {
			names.Insert(v.pv.Name)
		}
	}
	return names
}

// refresh rereads the claims and workloads of the requests, the named PersistentVolumes, and those whose claim has changed.
// After an error, the snapshot stays usable.
func (u *undeleter) refresh(ctx context.Context, requests []request, pvNames sets.Set[string]) error {
	for {
		var volumes []*volume
		for _, r := range requests {
			volumes = append(volumes, u.related(r)...)
		}
		before := u.snapshot
		after, err := before.reread(ctx, u.client, requests, pvNames)
		if err != nil {
			return err
		}
		u.snapshot = after
		// The claims are read before and after the pods and volumes. If one was replaced in between, those could belong
		// to either claim, and the wrong pod could be deleted.
		changed := filter(volumes, func(v *volume) bool { return !isSameBinding(before.claims[v.claim], after.claims[v.claim]) })
		if len(changed) == 0 {
			return nil
		}
		pvNames = sets.New[string]()
		for _, v := range changed {
			pvNames.Insert(v.pv.Name)
		}
		gotUnknownVolume := func(v *volume) bool {
			claim := after.claims[v.claim]
			return claim != nil && claim.Spec.VolumeName != "" && after.volumeOf(claim) == nil
		}
		if slices.ContainsFunc(changed, gotUnknownVolume) {
			if err := u.readAgain(ctx); err != nil {
				return err
			}
		}
	}
}

func isSameBinding(a, b *corev1.PersistentVolumeClaim) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.UID == b.UID && a.Spec.VolumeName == b.Spec.VolumeName
}

// reread returns a snapshot with the current state of the named PersistentVolumes, and of the namespaces of the requests.
// It doesn't list the whole cluster.
func (s *snapshot) reread(ctx context.Context, c *connection, requests []request, pvNames sets.Set[string]) (*snapshot, error) {
	next := *s
	next.apps = map[string]workloads{}
	for _, r := range requests {
		next.readWorkloads(ctx, c, r.Namespace)
	}
	names := sets.List(pvNames)
	found, errs := make([]*corev1.PersistentVolume, len(names)), make([]error, len(names))
	c.together(ctx, len(names), func(i int) { found[i], errs[i] = readPV(ctx, c, names[i]) })
	if err := cmp.Or(errs...); err != nil {
		return nil, err
	}
	// A PersistentVolume that was recreated for a driver that the snapshot lacks counts as gone.
	found = filter(found, func(pv *corev1.PersistentVolume) bool { return pv != nil && s.drivers[locate.VolumeDriver(pv)] != nil })
	next.pvs = append(filter(s.pvs, func(pv *corev1.PersistentVolume) bool { return !pvNames.Has(pv.Name) }), found...)
	next.readNamespaces(ctx, c)
	if err := next.readClaims(ctx, c); err != nil {
		return nil, err
	}
	next.now = c.now()
	next.indexClaims()
	return &next, nil
}

// passingError returns the error of an optional read that may succeed the next time, or nil.
func (s *snapshot) passingError() error {
	errs := []error{s.apps[s.namespace].podsErr, s.apps[s.namespace].setsErr, s.namespaces[s.namespace].err}
	return cmp.Or(slices.DeleteFunc(errs, apierrors.IsForbidden)...)
}

// binderPatience is how long plain undelete waits for all its volumes together. It is two resyncs of kube-controller-manager.
const binderPatience = 30 * time.Second

var errNotOffered = errors.New("kube-controller-manager has not been seen to make the volume Available, so a new PVC could still get an empty one")

// awaitBinder waits until it is safe to redeploy. Results for which it isn't by then are no success.
func (u *undeleter) awaitBinder(ctx context.Context, requests []request, results []*result) {
	waiting := filter(results, func(done *result) bool {
		// --restart does its own waiting.
		return done.err == nil && done.Outcome == outcomeReserved && !u.newRescue(done.Namespace, nil).needsRestart(done.plan)
	})
	ctx, cancel := context.WithTimeout(ctx, binderPatience)
	defer cancel()
	for round := 1; len(waiting) > 0 && ctx.Err() == nil; round++ {
		pause(ctx, round)
		if err := u.refresh(ctx, requests, u.volumeNames(requests...)); err != nil { // The next round tries again, and the result claims nothing that it has not seen.
			continue
		}
		var rest []*result
		for _, done := range waiting {
			if v := u.named(done.Volume); v != nil && v.isOffered() {
				done.plan = u.situate(v, done.plan.request) // A new claim may have come in the meantime, and got either volume.
			} else {
				rest = append(rest, done)
			}
		}
		waiting = rest
	}
	for _, done := range waiting {
		done.conclude(errNotOffered)
	}
}
