package deleter

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// judgement is the verdict of package guard on whether a volume may be deleted, together with the
// facts that it follows from.
type judgement struct {
	guard.Verdict
	facts guard.Facts
	// live reports that the facts are from the API server, so that asking again costs requests.
	live bool
	// cachedTwins are the other volumes with the same data, as the caches had them before any live read.
	cachedTwins []*guard.Twin
}

// judgeCached judges v by the informer caches and the memory of this process. It sends no request.
func (c *Controller) judgeCached(v provisioning.Volume) judgement {
	caches := c.cachesFor(v.PV)
	j := c.judge(v, guard.Objects{
		Settings:      c.settings,
		Volume:        caches.Volume,
		Sharing:       caches.Sharing,
		Claim:         caches.otherClaim,
		AttachmentsOf: caches.AttachmentsOf,
		Asking:        caches.othersAsking,
		Upcoming:      caches.othersUpcoming,
		Circumstances: c.circumstances,
		Complete:      c.addMemory,
		Holders:       &c.holders,
	})
	j.cachedTwins = j.facts.Twins
	return j
}

// judgeLive judges by the objects that readLive has read. For all others it asks the caches again,
// which may have learned of an obstacle meanwhile. It sends no request.
func (c *Controller) judgeLive(live *liveObjects) judgement {
	caches := c.cachesFor(live.pv)
	j := c.judge(live.volumeOf(live.pv), guard.Objects{
		Settings: c.settings,

		// The twins, the PVC in claimRef and the attachments are live if readLive has read them.
		Sharing:       live.sharing,
		Claim:         live.claim,
		AttachmentsOf: live.attachmentsOf,

		// These are always cached. Finding the PVCs that ask for a PV by name would take a list.
		Volume: caches.Volume,
		Asking: caches.othersAsking,

		// These come from the memory of this process.
		Upcoming:      caches.othersUpcoming,
		Circumstances: c.circumstances,
		Complete:      c.addMemory,
	})
	j.live = true
	j.cachedTwins = live.cachedTwins
	return j
}

func (c *Controller) judge(v provisioning.Volume, objects guard.Objects) (j judgement) {
	j.facts, j.Verdict = objects.Judge(v, time.Now())
	// A volume that was kept for a twin stays kept, even if that twin goes before the PV is removed.
	if twin := c.states.get(v.PV.UID).keptFor; twin != nil {
		j.facts.Twins = append(j.facts.Twins, twin)
		j.Verdict = guard.Judge(j.facts)
	}
	return j
}

// addMemory adds what only this process knows to the facts about a volume or one of its twins.
func (c *Controller) addMemory(facts *guard.Facts) {
	pv := facts.Volume.PV
	progress := c.states.get(pv.UID)
	if volume.ShouldDelete(pv) {
		c.protector.AddDelay(facts)
		facts.Recorded = !c.provisioner.VolumeEnded(pv.Spec.ClaimRef.UID, pv.Name)
		facts.Clones = c.provisioner.Clones(pv.Spec.ClaimRef, c.protector.ReleasedAt(pv).Add(facts.Postponement))
	}

	// This comes last. All memory of pv is dropped when it leaves the cache, so what was read above is
	// complete only if the cache still has pv.
	facts.Leaving = progress.volume != volumeExists || progress.keptFor != nil || c.reader.CachedPV(pv) == nil
}

// circumstances returns what the provisioner knows about a pending claim.
func (c *Controller) circumstances(claim *corev1.PersistentVolumeClaim) rebind.Circumstances {
	return c.provisioner.Circumstances(claim.UID)
}

// cachedObjects are the caches, with methods that leave out the claim of the volume being judged.
// The cache of claims often learns of a deletion later than the cache of PVs learns of the release,
// so only the API server is asked whether that claim still exists.
type cachedObjects struct {
	guard.Objects
	provisioner provisioner
	ownClaim    types.UID
}

func (c *Controller) cachesFor(pv *corev1.PersistentVolume) *cachedObjects {
	return &cachedObjects{Objects: c.reader.Objects(), provisioner: c.provisioner, ownClaim: pv.Spec.ClaimRef.UID}
}

func (o *cachedObjects) isOwn(claim *corev1.PersistentVolumeClaim) bool {
	return claim.UID == o.ownClaim
}

func (o *cachedObjects) otherClaim(namespace, name string) *corev1.PersistentVolumeClaim {
	if claim := o.Claim(namespace, name); claim != nil && !o.isOwn(claim) {
		return claim
	}
	return nil
}

func (o *cachedObjects) othersAsking(pvName string) []*corev1.PersistentVolumeClaim {
	return slices.DeleteFunc(o.Asking(pvName), o.isOwn)
}

func (o *cachedObjects) othersUpcoming(v provisioning.Volume) []provisioning.Volume {
	isSaved := func(other provisioning.Volume) bool { return other.PV != nil }
	return slices.DeleteFunc(o.provisioner.UpcomingVolumes(v, o.ownClaim), isSaved)
}
