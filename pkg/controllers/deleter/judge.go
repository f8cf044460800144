package deleter

import (
	"cmp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// judgement is a verdict with the facts that it follows from.
type judgement struct {
	guard.Verdict
	facts guard.Facts
	// live reports that the facts are from the API server, so that asking again costs requests.
	live bool
	// cachedTwins are the twins as the caches had them before any of the facts was read.
	cachedTwins []*guard.Twin
}

// judgeCached judges v by the caches and the memory of this process. It sends no request.
func (c *Controller) judgeCached(v provisioning.Volume) judgement {
	pv := v.PV
	objects := c.objects(pv)
	objects.Holders = &c.holders
	// The cache of claims often learns of a deletion later than the cache of PersistentVolumes learns of the release.
	// So only the API server is asked whether the volume's own claim still exists.
	objects.Claim = func(namespace, name string) *corev1.PersistentVolumeClaim {
		if claim := c.cache.Claim(namespace, name); claim != nil && claim.UID != pv.Spec.ClaimRef.UID {
			return claim
		}
		return nil
	}
	j := c.judge(objects, v)
	j.cachedTwins = j.facts.Twins
	return j
}

// judgeLive judges by the objects that were read. For all others it asks the caches again, which may have learned of
// an obstacle meanwhile. It sends no request.
func (c *Controller) judgeLive(live *liveObjects) judgement {
	cached := c.objects(live.pv)
	objects := cached
	objects.Sharing = func(v provisioning.Volume) []provisioning.Volume { return c.liveSharing(live, v) }
	objects.Claim = func(namespace, name string) *corev1.PersistentVolumeClaim {
		if claim, wasRead := live.claims[types.NamespacedName{Namespace: namespace, Name: name}]; wasRead {
			return claim
		}
		return cached.Claim(namespace, name)
	}
	objects.AttachmentsOf = func(pvName string) []*storagev1.VolumeAttachment {
		if attachment := live.attachments[pvName]; attachment != nil {
			return []*storagev1.VolumeAttachment{attachment}
		}
		return cached.AttachmentsOf(pvName)
	}
	j := c.judge(objects, c.liveVolume(live, live.pv))
	j.live, j.cachedTwins = true, live.cachedTwins
	return j
}

func (c *Controller) judge(objects guard.Objects, v provisioning.Volume) (j judgement) {
	j.facts, j.Verdict = objects.Judge(v, time.Now())
	// A volume that was kept for a twin stays kept, although that twin may be gone before the removal succeeds.
	if twin := c.states.get(v.PV.UID).keptFor; twin != nil {
		j.facts.Twins = append(j.facts.Twins, twin)
		j.Verdict = guard.Judge(j.facts)
	}
	return j
}

// objects returns the caches and the memory of this process, for judging pv.
func (c *Controller) objects(pv *corev1.PersistentVolume) guard.Objects {
	own, objects := pv.Spec.ClaimRef.UID, c.reader.Objects()
	asking := objects.Asking
	objects.Asking = func(pvName string) []*corev1.PersistentVolumeClaim {
		return slices.DeleteFunc(asking(pvName), func(claim *corev1.PersistentVolumeClaim) bool { return claim.UID == own })
	}
	objects.Upcoming = func(v provisioning.Volume) []provisioning.Volume {
		isSaved := func(other provisioning.Volume) bool { return other.PV != nil }
		return slices.DeleteFunc(c.provisioner.UpcomingVolumes(v, own), isSaved)
	}
	objects.Complete, objects.Circumstances = c.addMemory, c.circumstances
	return objects
}

// addMemory adds what only this process knows: what it has promised, when it saw releases, and what it is working on.
func (c *Controller) addMemory(f *guard.Facts) {
	pv := f.Volume.PV
	s := c.states.get(pv.UID)
	// The state is dropped when pv leaves the cache. So s is complete only if the cache still has pv after s was read.
	f.Leaving = s.volume != volumeExists || s.keptFor != nil || c.reader.CachedPV(pv) == nil
	if !volume.ShouldDelete(pv) {
		return
	}
	if promised := s.applyTo(pv, f.Volume.Class); promised != pv {
		f.Volume.PV, f.Volume.Directory = promised, directory.OfPV(promised)
	}
	f.Delay = c.settings.DeletionDelay(f.Volume.PV, f.Volume.Class, cmp.Or(s.releaseSeen, f.Now))
	f.Postponement = c.postponement(pv, f.Now)
	f.Recorded = !c.provisioner.VolumeEnded(pv.Spec.ClaimRef.UID, pv.Name)
	f.Clones = c.provisioner.Clones(pv.Spec.ClaimRef, c.releasedAt(pv).Add(f.Postponement))
}

// circumstances returns what the provisioner knows about a pending claim.
func (c *Controller) circumstances(claim *corev1.PersistentVolumeClaim) rebind.Circumstances {
	return c.provisioner.Circumstances(claim.UID)
}
