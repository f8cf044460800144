package deleted

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file has the first writes after the cluster state is read, which keep the data from being erased
// when a pod stops.

// terminatingPV is a volume whose PV has to be recreated, and the request that asks for it.
type terminatingPV struct {
	volume  *volume
	request request
}

// protect sets Retain on all endangered volumes of the requests, and then recreates their
// Terminating PVs. It returns the errors of recreating or of reading the cluster afterwards, by
// request. Errors of setting Retain are left to attempt, which tries again.
func (u *undeleter) protect(ctx context.Context, requests []request, conflicts map[request]error) map[request]error {
	// A Terminating PV can disappear at any moment, so this map keeps each one even if a later
	// cluster state lacks it.
	pending := map[string]terminatingPV{}
	for _, r := range requests {
		u.collectTerminatingPVs(r, pending)
	}
	for _, r := range requests {
		_ = u.retryOnConflict(ctx, func() error {
			u.collectTerminatingPVs(r, pending)
			return u.retain(ctx, r)
		})
	}

	failures := map[request]error{}
	for _, name := range slices.Sorted(maps.Keys(pending)) {
		v := pending[name].volume
		r := pending[name].request
		isRefusedRepair := r.isRepairOf(v) && conflicts[r] != nil
		if deleteguard.Retains(v.pv) && failures[r] == nil && !isRefusedRepair {
			failures[r] = u.recreate(ctx, v, r)
		}
	}
	if len(pending) == 0 || u.dryRun != dryRunNone {
		return failures
	}

	// The reservations that follow need a cluster state with the new PVs.
	if err := u.readAgain(ctx); err != nil {
		for _, pv := range pending {
			if failures[pv.request] == nil {
				failures[pv.request] = fmt.Errorf("%w. Run the command again", err)
			}
		}
	}
	return failures
}

// collectTerminatingPVs adds the PVs that the request should recreate to the map, by name.
func (s *clusterState) collectTerminatingPVs(r request, into map[string]terminatingPV) {
	for _, v := range s.relatedVolumes(r) {
		if r.recreates(v) && !v.mustStayUnchanged() {
			into[v.pv.Name] = terminatingPV{volume: v, request: r}
		}
	}
}

// volumesNeedingRetain returns the volumes of the requested name that must get Retain before their
// pods stop, or before their PV is recreated. It leaves out those that the write would harm.
func (s *clusterState) volumesNeedingRetain(r request) []*volume {
	return lists.Filter(s.relatedVolumes(r), func(v *volume) bool {
		isAtRisk := s.isEndangered(v) || r.recreates(v)
		return isAtRisk && !deleteguard.Retains(v.pv) && !s.isReverted(v) && !v.mustStayUnchanged()
	})
}

// retain sets Retain on each volume of the requested name that needs it.
func (u *undeleter) retain(ctx context.Context, r request) error {
	for _, v := range u.volumesNeedingRetain(r) {
		if err := u.setRetain(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

// setRetain writes the reclaim policy Retain, and updates v.pv. If the write succeeds but the API
// server doesn't keep the policy, it adds the PV to u.reverted and returns nil.
func (u *undeleter) setRetain(ctx context.Context, v *volume) error {
	written, err := u.write(ctx, v.pv, v.retainPatch())
	if err != nil {
		return fmt.Errorf("the reclaim policy could not be set to Retain, "+
			"so the data can be erased when the PVC and its pods are gone: %w", err)
	}

	v.pv = written.DeepCopy()
	if u.dryRun == dryRunClient {
		// Nothing was sent, so the dry run goes on as if the write had worked.
		v.pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	}
	if !deleteguard.Retains(v.pv) {
		u.reverted.Insert(v.pv.Name)
		return nil
	}
	u.noteRetained(v)

	// Without a claim or a shield, only an attachment has kept the volume from being erased, and
	// the write was not conditional on that attachment.
	reliedOnAttachment := v.deletedClaim == nil && !shield.Has(v.pv) && v.awaitsDetach()
	switch {
	case reliedOnAttachment && v.mayBeErasedByRival():
		u.keepDoubt(ctx, v, rivalDoubt)
	case reliedOnAttachment && !u.isStillAttached(ctx, v):
		u.keepDoubt(ctx, v, "it may have been detached before it got the reclaim policy Retain")
	}
	return nil
}

// noteRetained remembers that the volume has got Retain, in the state in which it was read.
func (u *undeleter) noteRetained(v *volume) {
	u.retained.Insert(v.pv.Name)
	if v.state == terminating {
		u.retainedUnderClaim.Insert(v.pv.Name)
	}
}

// keepDoubt remembers a doubt, which may be "", until the reservation records it. That reservation
// may be refused, so a released PV gets a receipt at once. keepDoubt then updates v.
func (u *undeleter) keepDoubt(ctx context.Context, v *volume, doubt string) {
	u.doubts[v.pv.Name] = doubt
	if doubt == "" || v.state != released || v.hasDoubtedRelease() || u.dryRun != dryRunNone {
		return
	}

	v.lastReceipt = receipt{
		From:         cmp.Or(v.lastReceipt.From, v.claimKey.Name),
		To:           v.lastReceipt.To,
		ReleasedFrom: v.pv.Spec.ClaimRef.UID,
	}
	written, err := u.write(ctx, v.pv, withReceipt(v.lastReceipt, v.pv.ResourceVersion))
	if err == nil {
		v.pv = written
		return
	}
	// v.pv keeps its version, so that no later write rests on changes that the command hasn't judged.
	// Another failure must not hold up the reservation.
	_, _ = u.write(ctx, v.pv, withReceipt(v.lastReceipt, anyVersion))
}

// isStillAttached reports whether one of the volume's known VolumeAttachments still exists. It is
// false if they can't be read.
func (u *undeleter) isStillAttached(ctx context.Context, v *volume) bool {
	for _, known := range v.attachments {
		var live []*storagev1.VolumeAttachment
		err := retryBriefly(ctx, func() (err error) {
			list := u.client.StorageV1().VolumeAttachments().List
			live, err = locate.All[storagev1.VolumeAttachment](ctx, locate.Named("volumeattachments", known.Name), list)
			return err
		})
		if err == nil && len(live) == 1 && live[0].UID == known.UID {
			return true
		}
	}
	return false
}
