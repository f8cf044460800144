package deleted

import (
	"cmp"
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
)

// While undelete waits or restarts, it must see changes without listing the whole cluster again.
// This file brings only the relevant parts of the cluster state up to date.

// refresh replaces the cluster state with one that has the current claims and workloads of the requests.
// It rereads the named PVs, and those whose claim has changed. After an error, the cluster state
// stays usable.
func (u *undeleter) refresh(ctx context.Context, requests []request, pvNames sets.Set[string]) error {
	for {
		before := u.clusterState
		after, err := before.reread(ctx, u.client, requests, pvNames)
		if err != nil {
			return err
		}
		u.clusterState = after

		// The claims were read both before and after the pods and PVs. If a claim was replaced in
		// between, a pod could belong to either version, and the wrong pod could be deleted. So the
		// read is repeated until the claims stay the same.
		changed := volumesWithChangedClaim(before, after, requests)
		if len(changed) == 0 {
			return nil
		}
		pvNames = sets.New[string]()
		for _, v := range changed {
			pvNames.Insert(v.pv.Name)
		}

		// Only a complete read finds a PV that the cluster state doesn't know yet.
		if slices.ContainsFunc(changed, after.claimHasUnknownVolume) {
			if err := u.readAgain(ctx); err != nil {
				return err
			}
		}
	}
}

// volumesWithChangedClaim returns the volumes of the requests whose claim was created, removed,
// replaced or bound between the two cluster states.
func volumesWithChangedClaim(before, after *clusterState, requests []request) []*volume {
	var changed []*volume
	for _, r := range requests {
		for _, v := range before.relatedVolumes(r) {
			if !isSameBinding(before.claims[v.claimKey], after.claims[v.claimKey]) {
				changed = append(changed, v)
			}
		}
	}
	return changed
}

// isSameBinding reports whether a and b are the same claim with the same volume, or are both nil.
func isSameBinding(a, b *corev1.PersistentVolumeClaim) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.UID == b.UID && a.Spec.VolumeName == b.Spec.VolumeName
}

// claimHasUnknownVolume reports whether the claim with the name in v's claimRef names a volume that
// the cluster state lacks.
func (s *clusterState) claimHasUnknownVolume(v *volume) bool {
	claim := s.claims[v.claimKey]
	return claim != nil && claim.Spec.VolumeName != "" && s.volumeOf(claim) == nil
}

// reread returns a copy of the cluster state with the current workloads of the requests, the current
// versions of the named PVs, and the current namespaces and claims. It reads them in that order.
func (s *clusterState) reread(
	ctx context.Context, c *connection, requests []request, pvNames sets.Set[string],
) (*clusterState, error) {
	next := *s
	next.workloadsByNamespace = map[string]workloads{}
	for _, r := range requests {
		next.readWorkloads(ctx, c, r.Namespace)
	}

	current, err := readPVs(ctx, c, sets.List(pvNames))
	if err != nil {
		return nil, err
	}
	next.pvs = without(s.pvs, func(pv *corev1.PersistentVolume) bool { return pvNames.Has(pv.Name) })
	for _, pv := range current {
		// A PV that was recreated for a driver that the cluster state lacks counts as gone.
		if pv != nil && s.drivers[locate.VolumeDriver(pv)] != nil {
			next.pvs = append(next.pvs, pv)
		}
	}

	next.readNamespaces(ctx, c)
	if err := next.readClaims(ctx, c); err != nil {
		return nil, err
	}
	next.now = c.now()
	next.indexClaims()
	return &next, nil
}

// readPVs reads the named PVs in parallel. The result has nil for each PV that doesn't exist,
// or can't be read.
func readPVs(ctx context.Context, c *connection, names []string) ([]*corev1.PersistentVolume, error) {
	pvs := make([]*corev1.PersistentVolume, len(names))
	errs := make([]error, len(names))
	c.inParallel(ctx, len(names), func(i int) { pvs[i], errs[i] = readPV(ctx, c, names[i]) })
	return pvs, cmp.Or(errs...)
}

// transientReadError returns the error of an optional read that may succeed the next time, or nil.
// A Forbidden read doesn't count: the rule unreadableObjectCause decides whether it matters.
func (s *clusterState) transientReadError() error {
	w := s.workloadsByNamespace[s.namespace]
	for _, err := range []error{w.podsErr, w.statefulSetsErr, s.namespaces[s.namespace].err} {
		if err != nil && !apierrors.IsForbidden(err) {
			return err
		}
	}
	return nil
}

// volumeNames returns the names of the PVs that the requests are about.
func (s *clusterState) volumeNames(requests ...request) sets.Set[string] {
	names := sets.New[string]()
	for _, r := range requests {
		for _, v := range s.relatedVolumes(r) {
			names.Insert(v.pv.Name)
		}
	}
	return names
}
