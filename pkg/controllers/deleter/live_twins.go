package deleter

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// readTwins reads the twins of a released volume from the API server. Twins are the other
// PersistentVolumes (PVs) with the same handle or directory, and most volumes have none.
func (c *Controller) readTwins(ctx context.Context, live *liveObjects, cached judgement) error {
	// If the verdict rests on one twin, no other is read, because thousands may share a directory.
	live.onlyTwins = cached.Twin != nil
	if live.onlyTwins {
		return live.readTwin(ctx, cached.Twin.Name)
	}

	current, err := c.reader.CurrentSharing(ctx, cached.facts.Sought())
	if err != nil {
		return err
	}
	for _, twin := range cached.facts.Twins {
		current = append(current, twin.Volume)
	}
	for _, twin := range current {
		if twin.PV != nil && twin.Name != cached.facts.Volume.Name {
			live.twins[twin.Name] = twin.PV
		}
	}

	if len(live.twins) >= guard.Crowd {
		// If each of so many twins read all the others, their deletions would take too long.
		return c.readUncachedClaims(ctx, live)
	}
	for name := range live.twins {
		if err := live.readTwin(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// readTwin reads the PV of that name and, if it is to be deleted too, its PVC and its attachment.
func (live *liveObjects) readTwin(ctx context.Context, name string) error {
	twin, err := live.reader.LivePVNamed(ctx, name)
	live.twins[name] = twin
	if err != nil || twin == nil || !volume.ShouldDelete(twin) {
		return err
	}
	if live.claims[guard.ClaimOf(twin)], err = live.reader.Claimant(ctx, twin); err != nil {
		return err
	}
	return live.readAttachment(ctx, twin)
}

// readSuccessor reads the uncached PV of a new PVC that has the name of the deleted one, if the volume
// has a directory. Another process may give that to the new PVC faster than the watch reports it.
func (live *liveObjects) readSuccessor(ctx context.Context, cached judgement) error {
	successor := live.claims[guard.ClaimOf(live.pv)]
	isBound := successor != nil && successor.Spec.VolumeName != ""
	if isBound && cached.facts.Sought().Directory.Known && live.reader.Cache.PV(successor.Spec.VolumeName) == nil {
		return live.readTwin(ctx, successor.Spec.VolumeName)
	}
	return nil
}

// sharing returns the twins of v that were read and, unless onlyTwins is set, the other cached ones.
func (live *liveObjects) sharing(v provisioning.Volume) (sharing []provisioning.Volume) {
	if !live.onlyTwins {
		sharing = slices.DeleteFunc(live.reader.Sharing(v), func(twin provisioning.Volume) bool {
			_, wasRead := live.twins[twin.Name]
			return wasRead
		})
	}
	for _, pv := range live.twins {
		if pv == nil || !live.reader.MayShareData(pv) {
			continue
		}
		if twin := live.volumeOf(pv); v.SharesData(twin) {
			sharing = append(sharing, twin)
		}
	}
	return sharing
}

// readUncachedClaims reads the PVCs of released twins that the cache lacks. With --node-deployment,
// the cache may have dropped a Bound PVC, which still protects its twin and therefore the data.
func (c *Controller) readUncachedClaims(ctx context.Context, live *liveObjects) error {
	if c.reader.Node == "" {
		return nil
	}
	for _, twin := range live.twins {
		name := guard.ClaimOf(twin)
		if !volume.ShouldDelete(twin) || c.cache.Claim(name.Namespace, name.Name) != nil {
			continue
		}

		claim, err := c.claimReads.Do(name.String(), func() (*corev1.PersistentVolumeClaim, error) {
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
func (c *Controller) readClaimUnlessGone(
	ctx context.Context, twin *corev1.PersistentVolume,
) (*corev1.PersistentVolumeClaim, error) {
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
