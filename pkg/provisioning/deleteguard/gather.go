package deleteguard

import (
	"iter"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// Crowd is the number of twins at which it becomes too costly to check all of them for every
// deletion. The twins of a volume are the other volumes with the same handle or directory.
const Crowd = 16

// Objects look up the Kubernetes objects that decide whether a volume may be deleted. They may come
// from caches, from lists or from earlier GET requests. None of the functions does I/O.
type Objects struct {
	Settings provisioning.Settings
	// Volume returns the volume of the PersistentVolume with that name. Its PV is nil if there is none.
	Volume func(pvName string) provisioning.BackingVolume
	// Sharing returns the volumes whose data DeleteVolume for v may erase. It may include v.
	Sharing func(v provisioning.BackingVolume) []provisioning.BackingVolume
	// Inside yields, in a fixed order, at least the volumes for which IsInside is true.
	Inside func(v provisioning.BackingVolume) iter.Seq[provisioning.BackingVolume]
	// Claim returns the PVC of that name, or nil if there is none.
	Claim func(namespace, name string) *corev1.PersistentVolumeClaim
	// Asking returns the unbound PVCs that name the PV in volumeName.
	Asking        func(pvName string) []*corev1.PersistentVolumeClaim
	AttachmentsOf func(pvName string) []*storagev1.VolumeAttachment

	// Upcoming is like Sharing, for volumes that have no PV yet. It and the following fields are
	// optional.
	Upcoming func(v provisioning.BackingVolume) []provisioning.BackingVolume
	// Complete adds the facts that no Kubernetes object shows. It is called for the volume, and for
	// each twin that has a PV other than a hand-written NFS PV.
	Complete func(f *PVFacts)
	// Circumstances returns what the provisioner knows about a pending PVC.
	Circumstances func(claim *corev1.PersistentVolumeClaim) rebind.Circumstances
	// Holders makes it cheap to judge a volume with many twins.
	Holders *Holders
}

// Judge gathers the facts about v, and returns them with their verdict.
func (o Objects) Judge(v provisioning.BackingVolume, now time.Time) (PVFacts, Verdict) {
	facts := o.ownFacts(v, now)
	if !volume.ShouldDelete(v.PV) {
		return facts, Judge(facts)
	}

	sought := facts.Sought()
	// After a start, all workers would list the same twins at once, so they take turns. The first
	// worker remembers the twin that stays longest, which may settle the verdict for the others. The
	// methods of Holders that are called here accept a nil receiver.
	defer o.Holders.takeTurn()()

	// Try the remembered twin alone, if it still shares the data and its Retain policy hasn't changed.
	group := peerGroupOf(sought)
	remembered, version := o.Holders.get(group, now)
	if remembered.pvName != "" && remembered.pvName != v.Name {
		longest := o.Volume(remembered.pvName)
		isUnchanged := longest.PV != nil && Retains(longest.PV) == remembered.retained
		if isUnchanged && sought.SharesData(longest) {
			facts.Twins = []*Twin{o.twin(longest, now)}
			if verdict := Judge(facts); verdict.needsNoOtherTwin() {
				return facts, verdict
			}
		}
	}

	// Judge by all twins. If there are many, remember the one that stays longest.
	facts.Twins = o.twins(sought, now)
	if len(facts.Twins) >= Crowd {
		longest := slices.MaxFunc(facts.Twins, facts.compareStay)
		o.Holders.remember(group, holder{pvName: longest.Name, chosenAt: now, retained: longest.retains()}, version)
	}
	verdict := Judge(facts)
	if verdict.Action != Delete {
		return facts, verdict
	}

	// The PVs inside the volume count only now. During a delay, a brief look at the files must not
	// remove the PV, and of the many volumes of one directory, only the last has to search.
	if found := o.twinsInside(&facts); len(found) > 0 {
		facts.Twins = append(facts.Twins, found...)
		verdict = Judge(facts)
	}
	return facts, verdict
}

// JudgeAlone is Judge for a program that deletes a volume whoever else has its data. It skips SharingChecks.
func (o Objects) JudgeAlone(v provisioning.BackingVolume, now time.Time) (PVFacts, Verdict) {
	facts := o.ownFacts(v, now)
	return facts, firstVerdict(&facts, func(g *guard) bool { return !g.isAboutSharing() })
}

// needsNoOtherTwin reports whether a verdict that was reached with only one twin is final. Another
// twin could prevent a deletion, make a warning unnecessary, or take over the data at once.
func (v Verdict) needsNoOtherTwin() bool {
	warnsOfLeak := v.Action == Keep && v.Warns
	waitsForTwin := v.Action == AwaitSidecar && v.Twin != nil
	return v.Action != Delete && !warnsOfLeak && !waitsForTwin
}

// ownFacts gathers the facts that concern only v.
func (o Objects) ownFacts(v provisioning.BackingVolume, now time.Time) PVFacts {
	facts := PVFacts{Settings: o.Settings, Now: now, Volume: v, Delay: o.Settings.DeletionDelay(v.PV, v.Class, now)}
	if attachments := o.AttachmentsOf(v.Name); len(attachments) > 0 {
		facts.Attachment = attachments[0]
	}
	if volume.ShouldDelete(v.PV) {
		facts.Claim = o.Claim(v.Claim.Namespace, v.Claim.Name)
		facts.Asking = o.Asking(v.Name)
		if o.Circumstances != nil && rebind.IsPending(facts.Claim) {
			facts.Circumstances = o.Circumstances(facts.Claim)
		}
	}
	if o.Complete != nil {
		o.Complete(&facts)
	}
	return facts
}

func (o Objects) twins(v provisioning.BackingVolume, now time.Time) (twins []*Twin) {
	// Upcoming is asked first. In the other order, a volume that gets its PV meanwhile would be missed.
	if o.Upcoming != nil {
		for _, upcoming := range o.Upcoming(v) {
			twins = append(twins, &Twin{BackingVolume: upcoming})
		}
	}
	for _, other := range o.Sharing(v) {
		if other.Name != v.Name {
			twins = append(twins, o.twin(other, now))
		}
	}
	return twins
}

func (o Objects) twin(v provisioning.BackingVolume, now time.Time) *Twin {
	if v.Directory.Family == directory.StaticNFS { // No driver deletes it, so it always needs its data.
		return &Twin{BackingVolume: v, ownVerdict: Verdict{Action: Ignore}}
	}
	return NewTwin(o.ownFacts(v, now))
}
