package deleter

import (
	"context"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// readUncachedClaims reads the PVCs of released twins that the cache of a node lacks. It may have
// dropped a Bound one, which holds its twin and so the data.
func (c *Controller) readUncachedClaims(ctx context.Context, live *liveObjects) error {
	if c.reader.Node == "" {
		return nil
	}
	for _, twin := range live.twins {
		name := guard.ClaimOf(twin)
		if !volume.ShouldDelete(twin) || c.cache.Claim(name.Namespace, name.Name) != nil {
			continue
		}

		claim, err := c.claimReads.do(name.String(), func() (*corev1.PersistentVolumeClaim, error) {
			return c.readClaimUnlessGone(ctx, twin)
		})
		if err != nil {
			return err
		}
		if claim != nil { // Otherwise the cache decides, because it may get a new PVC at any time.
			live.claims[name] = claim
		}
	}
	return nil
}

// readClaimUnlessGone returns the PVC that a twin names, or nil if that has been found to be gone.
// The cache stores every new PVC that a cached local PV names. One read is therefore enough, provided
// that the cache had this version of the twin before the read, and still has it.
func (c *Controller) readClaimUnlessGone(ctx context.Context, twin *corev1.PersistentVolume) (*corev1.PersistentVolumeClaim, error) {
	version := twin.ResourceVersion
	cached := c.reader.CachedPV(twin)
	isCached := cached != nil && version != "" && cached.ResourceVersion == version
	if isCached && c.states.get(twin.UID).unclaimedVersion == version {
		return nil, nil //nolint:nilnil // There is none.
	}

	claim, err := c.reader.Claimant(ctx, twin)
	if isCached && err == nil && claim == nil {
		c.states.update(twin.UID, twin.Name, func(s *state) { s.unclaimedVersion = version })
		c.forgetDeleted(twin)
	}
	return claim, err
}
