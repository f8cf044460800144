package deleter

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// judgement is the verdict of package deleteguard on whether a volume may be deleted, together with the
// facts that it follows from.
type judgement struct {
	deleteguard.Verdict
	facts deleteguard.PVFacts
	// isLive reports that the facts are from the API server, so that checking again costs requests.
	isLive bool
	// cachedTwins are the other volumes with the same data, as the caches had them before any live read.
	cachedTwins []*deleteguard.Twin
}

// judgeCached judges v by the informer caches and the memory of this process. It sends no request.
func (c *Controller) judgeCached(v provisioning.BackingVolume) judgement {
	caches := c.cachesFor(v.PV)
	judged := c.judge(v, deleteguard.Objects{
		Settings:      c.settings,
		Volume:        caches.Volume,
		Sharing:       caches.Sharing,
		Inside:        caches.Inside,
		Claim:         caches.otherClaim,
		AttachmentsOf: caches.AttachmentsOf,
		Asking:        caches.othersAsking,
		Upcoming:      caches.othersUpcoming,
		Circumstances: c.circumstances,
		Complete:      c.addMemory,
		Holders:       &c.holders,
	})
	judged.cachedTwins = judged.facts.Twins
	return judged
}

// judgeLive judges by the objects that readLive has read from the API server. All other objects come
// from the caches, which may have changed since judgeCached. It sends no request.
func (c *Controller) judgeLive(live *liveObjects) judgement {
	caches := c.cachesFor(live.pv)
	judged := c.judge(live.volumeOf(live.pv), deleteguard.Objects{
		Settings: c.settings,

		// The twins, the PVC in claimRef and the attachments are live if readLive has read them.
		Sharing:       live.sharing,
		Inside:        live.inside,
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
	judged.isLive = true
	judged.cachedTwins = live.cachedTwins
	return judged
}

func (c *Controller) judge(v provisioning.BackingVolume, objects deleteguard.Objects) (judged judgement) {
	judged.facts, judged.Verdict = objects.Judge(v, time.Now())
	// If an earlier attempt has kept the volume for a twin, that twin still counts even if it is
	// gone by now. A retry must not delete the data that was kept.
	if kept := c.states.get(v.PV.UID).kept; kept != nil && kept.Twin != nil {
		judged.facts.Twins = append(judged.facts.Twins, kept.Twin)
		judged.Verdict = deleteguard.Judge(judged.facts)
	}
	return judged
}

// addMemory adds what only this process knows to the facts about a volume or one of its twins.
func (c *Controller) addMemory(facts *deleteguard.PVFacts) {
	pv := facts.Volume.PV
	pvState := c.states.get(pv.UID)
	if volume.ShouldDelete(pv) {
		c.protector.AddDelay(facts)
		facts.Recorded = !c.provisioner.ClearForDeletion(pv.Spec.ClaimRef.UID, pv.Name)
		facts.Clones = c.provisioner.Clones(pv.Spec.ClaimRef, c.protector.ReleasedAt(pv).Add(facts.Postponement))
	}

	// The cache is checked last. All memory of pv is dropped when pv leaves the cache, so the values
	// above are complete only if the cache still has pv.
	facts.Leaving = pvState.volume != volumeExists || // The volume is deleted, or left to a twin.
		pvState.kept != nil ||
		c.reader.CachedPV(pv) == nil
}

func (c *Controller) circumstances(claim *corev1.PersistentVolumeClaim) rebind.Circumstances {
	return c.provisioner.Circumstances(claim.UID)
}

// cachedObjects are the caches, with methods that leave out the PVC of the volume being judged. The
// PVC cache often still has that PVC when the PV cache already shows the release. So only the API
// server is asked whether the PVC still exists, and lag.go waits until the cache agrees.
type cachedObjects struct {
	deleteguard.Objects
	provisioner Provisioner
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

// othersAsking returns the other unbound PVCs that name the PV in volumeName.
func (o *cachedObjects) othersAsking(pvName string) []*corev1.PersistentVolumeClaim {
	return slices.DeleteFunc(o.Asking(pvName), o.isOwn)
}

// othersUpcoming returns the volumes of other PVCs that have no PV yet, and may have the data of v.
func (o *cachedObjects) othersUpcoming(v provisioning.BackingVolume) []provisioning.BackingVolume {
	hasPV := func(other provisioning.BackingVolume) bool { return other.PV != nil }
	return slices.DeleteFunc(o.provisioner.UpcomingVolumes(v, o.ownClaim), hasPV)
}
