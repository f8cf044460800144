package provisioner

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/optional"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

var _ optional.CloneOperations = (*Controller)(nil)

// AwaitRecords returns when the operations of earlier processes are read, when that is given up, or when ctx ends. It is
// for the deleter. Safe for concurrent use.
func (c *Controller) AwaitRecords(ctx context.Context) { c.operations.Ready(ctx) }

// Clones returns the operations that copy the volume of a claim, those of earlier processes included. released is when
// that volume was released. It is for the deleter. Safe for concurrent use.
func (c *Controller) Clones(of *corev1.ObjectReference, released time.Time) (clones []guard.Clone) {
	// The recovered operations come first, because they get their state before they are dropped.
	plans := c.states.Recovered.Copying(of.UID)
	for _, plan := range append(plans, c.states.PlansFrom(source.ClaimKey(of.Namespace, of.Name))...) {
		if plan.SourceUID != of.UID { // a later claim has the name of the source
			continue
		}
		clone := guard.Clone{Claim: claimstate.NameOf(plan.Claim)}
		caughtUp := c.cache.CaughtUp(cluster.Claims)
		if claim := c.informers.ClaimByUID(plan.Claim.UID); provisioning.IsOrphaned(claim) && (claim != nil || caughtUp) {
			clone.Until = released.Add(c.retryMax)
		}
		clones = append(clones, clone)
	}
	slices.SortFunc(clones, func(a, b guard.Clone) int { return strings.Compare(a.Claim.String(), b.Claim.String()) })
	return clones
}
