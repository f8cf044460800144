package deleter

import (
	"context"
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/lists"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// readTwins reads the twins of a released volume from the API server. Twins are the other
// PersistentVolumes (PVs) with the same handle or directory, or inside the volume. Most volumes have none.
func (c *Controller) readTwins(ctx context.Context, live *liveObjects, cached judgement) error {
	// If the verdict rests on one twin, only that twin is read, because thousands may share a directory.
	live.onlyTwins = cached.Twin != nil
	if live.onlyTwins {
		return live.readTwin(ctx, cached.Twin.Name)
	}

	// Collect the twins that the cached verdict has seen, and those that exist now.
	candidates, err := c.reader.CurrentSharing(ctx, cached.facts.Sought())
	if err != nil {
		return err
	}
	inside, err := c.reader.ListedInside(ctx, cached.facts.Volume)
	if err != nil {
		return err
	}
	candidates = append(candidates, inside...)
	for _, twin := range cached.facts.Twins {
		candidates = append(candidates, twin.BackingVolume)
	}
	for _, twin := range candidates {
		if twin.PV != nil && twin.Name != cached.facts.Volume.Name {
			live.twins[twin.Name] = twin.PV
		}
	}

	if len(live.twins) >= deleteguard.Crowd {
		// With this many twins, reading all of them for each deletion would take too long. The
		// versions that were just collected are used instead.
		return c.readUncachedClaims(ctx, live)
	}
	for name := range live.twins {
		if err := live.readTwin(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// readTwin reads the PV of that name. If the PV is to be deleted too, it also reads its PVC and
// attachment.
func (live *liveObjects) readTwin(ctx context.Context, name string) error {
	twin, err := live.reader.LivePVNamed(ctx, name)
	live.twins[name] = twin
	if err != nil || twin == nil || !volume.ShouldDelete(twin) {
		return err
	}
	if live.claims[deleteguard.ClaimOf(twin)], err = live.reader.Claimant(ctx, twin); err != nil {
		return err
	}
	return live.readAttachment(ctx, twin)
}

// readSuccessor looks for a twin that the cache doesn't have yet. If the deleted PVC was recreated,
// another process may have given the same directory to the new PVC, faster than the watch reports
// the new PV. So if the volume has a directory and the new PVC's PV isn't cached, that PV is read.
func (live *liveObjects) readSuccessor(ctx context.Context, cached judgement) error {
	successor := live.claims[deleteguard.ClaimOf(live.pv)]
	isBound := successor != nil && successor.Spec.VolumeName != ""
	if isBound && cached.facts.Sought().Directory.Known && live.reader.Cache.PV(successor.Spec.VolumeName) == nil {
		return live.readTwin(ctx, successor.Spec.VolumeName)
	}
	return nil
}

// sharing returns the twins of v that were read and, unless onlyTwins is set, the other cached ones.
func (live *liveObjects) sharing(v provisioning.BackingVolume) (twins []provisioning.BackingVolume) {
	if !live.onlyTwins {
		twins = slices.DeleteFunc(live.reader.Sharing(v), live.wasRead)
	}
	return append(twins, lists.Filter(live.readVolumes(), v.SharesData)...)
}

// inside is like sharing, for the PVs that may be inside v.
func (live *liveObjects) inside(v provisioning.BackingVolume) iter.Seq[provisioning.BackingVolume] {
	return func(yield func(provisioning.BackingVolume) bool) {
		for _, twin := range live.readVolumes() {
			if !yield(twin) {
				return
			}
		}
		if live.onlyTwins {
			return
		}
		for twin := range live.reader.Inside(v) {
			if !live.wasRead(twin) && !yield(twin) {
				return
			}
		}
	}
}

func (live *liveObjects) wasRead(twin provisioning.BackingVolume) bool {
	_, found := live.twins[twin.Name]
	return found
}

// readVolumes returns the volumes of the twins that were read and still exist, sorted by name.
func (live *liveObjects) readVolumes() (twins []provisioning.BackingVolume) {
	for _, name := range slices.Sorted(maps.Keys(live.twins)) {
		if pv := live.twins[name]; pv != nil && live.reader.MayShareData(pv) {
			twins = append(twins, live.volumeOf(pv))
		}
	}
	return twins
}

// readUncachedClaims reads the PVCs of released twins if the cache lacks them. With --node-deployment,
// the cache may have dropped a Bound PVC. That PVC still protects its twin, and therefore the data.
func (c *Controller) readUncachedClaims(ctx context.Context, live *liveObjects) error {
	if c.reader.Node == "" { // Without --node-deployment, the cache drops no PVC.
		return nil
	}
	for _, twin := range live.twins {
		name := deleteguard.ClaimOf(twin)
		if !volume.ShouldDelete(twin) || c.cache.Claim(name.Namespace, name.Name) != nil {
			continue
		}

		claim, err := c.claimReads.Do(name.String(), func() (*corev1.PersistentVolumeClaim, error) {
			return c.readClaimUnlessGone(ctx, twin)
		})
		if err != nil {
			return err
		}
		// A missing PVC isn't stored. The guards then ask the cache, which may get a new PVC at any time.
		if claim != nil {
			live.claims[name] = claim
		}
	}
	return nil
}

// readClaimUnlessGone reads the PVC that a twin names, and returns nil if there is none. It
// remembers a missing PVC, and doesn't read it again. That is safe because the cache stores every
// new PVC that a cached PV of this node names. It requires that the cache had this version of the
// twin before the first read, and still has it.
func (c *Controller) readClaimUnlessGone(
	ctx context.Context, twin *corev1.PersistentVolume,
) (*corev1.PersistentVolumeClaim, error) {
	version := twin.ResourceVersion
	cached := c.reader.CachedPV(twin)
	isCached := cached != nil && version != "" && cached.ResourceVersion == version
	if isCached && c.states.get(twin.UID).unclaimedVersion == version {
		return nil, nil //nolint:nilnil // An earlier read has found no PVC.
	}

	claim, err := c.reader.Claimant(ctx, twin)
	if isCached && err == nil && claim == nil {
		c.states.update(twin.UID, twin.Name, func(s *state) { s.unclaimedVersion = version })
		c.forgetIfDeleted(twin)
	}
	return claim, err
}
