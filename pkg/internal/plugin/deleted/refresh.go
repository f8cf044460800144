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

// refresh rereads what can change while the command waits for the requests. After an error, the snapshot stays usable.
func (u *undeleter) refresh(ctx context.Context, requests []request) error {
	for {
		var volumes []*volume
		for _, r := range requests {
			volumes = append(volumes, u.related(r)...)
		}
		before := u.snapshot
		after, err := before.reread(ctx, u.client, volumes)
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
		gotUnknownVolume := func(v *volume) bool {
			claim := after.claims[v.claim]
			return claim != nil && claim.Spec.VolumeName != "" && after.volumeOf(claim) == nil
		}
		if slices.ContainsFunc(changed, gotUnknownVolume) {
			if after, err = read(ctx, u.client, u.caller, u.namespace); err != nil {
				return err
			}
			u.snapshot = after
		}
	}
}

func isSameBinding(a, b *corev1.PersistentVolumeClaim) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.UID == b.UID && a.Spec.VolumeName == b.Spec.VolumeName
}

// reread returns a snapshot with the current state of the volumes and their namespaces. It doesn't list the whole cluster.
func (s *snapshot) reread(ctx context.Context, c *connection, volumes []*volume) (*snapshot, error) {
	next, names := *s, sets.New[string]()
	next.apps = map[string]workloads{}
	for _, v := range volumes {
		names.Insert(v.pv.Name)
		next.readWorkloads(ctx, c, v.claim.Namespace)
	}
	next.pvs = filter(s.pvs, func(pv *corev1.PersistentVolume) bool { return !names.Has(pv.Name) })
	for _, name := range sets.List(names) {
		// A list needs no permission beyond those of the first read.
		found, err := locate.All[corev1.PersistentVolume](ctx, locate.Named("persistentvolumes", name), c.CoreV1().PersistentVolumes().List)
		if err != nil {
			return nil, err
		}
		// A PersistentVolume that was recreated for a driver that the snapshot lacks counts as gone.
		next.pvs = append(next.pvs, filter(found, func(pv *corev1.PersistentVolume) bool { return s.drivers[locate.VolumeDriver(pv)] != nil })...)
	}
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
		return done.Success && done.Outcome == outcomeReserved && !u.newRescue(done.Namespace, nil).needsRestart(done.plan)
	})
	ctx, cancel := context.WithTimeout(ctx, binderPatience)
	defer cancel()
	for round := 1; len(waiting) > 0 && ctx.Err() == nil; round++ {
		pause(ctx, round)
		if err := u.refresh(ctx, requests); err != nil { // The next round tries again, and the result claims nothing that it has not seen.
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
