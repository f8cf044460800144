package deleted

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// If a rescued PV kept its shield, external-provisioner would leave the volume behind after its next
// release. csi-provisioner removes the shield by itself, and this file does so for other sidecars. That
// takes a write of its own, because external-provisioner erases a reserved volume that is still Released.

// phaseTimeout is how long undelete waits for a rescued PV to leave the phase Released, for all PVs together.
const phaseTimeout = 10 * time.Second

var errStillReleased = errors.New("kube-controller-manager has not changed its phase yet")

// removeShields removes the shields of the rescued volumes, and adds a note to the result if one stays.
func (u *undeleter) removeShields(ctx context.Context, results []*result) {
	shielded := lists.Filter(results, u.leavesShield)
	deadline := time.Now().Add(phaseTimeout)
	u.client.inParallel(ctx, len(shielded), func(i int) {
		res := shielded[i]
		if err := u.removeShield(ctx, u.volumeByName(res.Volume).pv, deadline); err != nil {
			res.notes = append(res.notes, fmt.Sprintf("PersistentVolume %s still has the shield of its delete delay, "+
				"so external-provisioner would never delete it: %v. "+
				"Once its PVC is Bound, the command explain pv/%[1]s shows how to remove the shield.", res.Volume, err))
		}
	})
}

// leavesShield reports whether this run or an earlier one has rescued the result's volume, and no
// sidecar is known to remove its shield.
func (s *clusterState) leavesShield(res *result) bool {
	v := s.volumeByName(res.Volume)
	if v == nil || !shield.Has(v.pv) || v.driver.serving.IsOurs() {
		return false
	}
	return res.hasProtected() || v.isRescued()
}

// removeShield removes the shield as soon as the PV doesn't need it. pv may be outdated. The deadline
// ends only the waiting, so that each of many PVs gets its write even over a slow link.
func (u *undeleter) removeShield(ctx context.Context, pv *corev1.PersistentVolume, deadline time.Time) error {
	if shield.IsStale(pv) && u.removeStaleShield(ctx, pv) == nil {
		return nil
	}
	for round := 1; ; round++ {
		live, err := readPV(ctx, u.client, pv.Name)
		if live != nil {
			err = u.removeStaleShield(ctx, live)
		}
		if err == nil || isPermanent(err) || ctx.Err() != nil || !time.Now().Before(deadline) {
			return err
		}
		pause(ctx, round)
	}
}

// removeStaleShield removes the shield from this version of the PV, or returns errStillReleased.
func (u *undeleter) removeStaleShield(ctx context.Context, pv *corev1.PersistentVolume) error {
	switch {
	case !shield.Has(pv), pv.DeletionTimestamp != nil:
		// Without its shield, a Terminating PV could disappear before another run has recreated it.
		return nil
	case shield.IsNeeded(pv):
		return errStillReleased
	}
	_, err := u.patchPV(ctx, pv.Name, unshieldPatch(pv))
	return err
}
