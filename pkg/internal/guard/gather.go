package guard

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// Crowd is the number of twins from which it is too costly to look at each of them for each deletion.
const Crowd = 16

// Objects are the objects of the cluster, from caches, from lists or from live reads. None of the functions does I/O.
type Objects struct {
	Settings provisioning.Settings
	// Volume returns the volume of the PersistentVolume with that name. Its PV is nil if there is none.
	Volume func(pvName string) provisioning.Volume
	// Sharing returns the volumes whose data DeleteVolume for v may erase. It may include v.
	Sharing func(v provisioning.Volume) []provisioning.Volume
	// Claim returns nil if there is no claim of that name.
	Claim         func(namespace, name string) *corev1.PersistentVolumeClaim
	Asking        func(pvName string) []*corev1.PersistentVolumeClaim
	AttachmentsOf func(pvName string) []*storagev1.VolumeAttachment

	// Upcoming, optional, is Sharing for the volumes that have no PersistentVolume yet.
	Upcoming func(v provisioning.Volume) []provisioning.Volume
	// Complete, optional, adds what no object shows to the facts about the volume, or about a twin.
	Complete func(f *Facts)
	// Circumstances, optional, returns those of a pending claim.
	Circumstances func(claim *corev1.PersistentVolumeClaim) rebind.Circumstances
	// Holders, optional, makes the judgement of a volume with many twins cheap.
	Holders *Holders
}

// Judge gathers the facts about v, and returns them with their verdict.
func (o Objects) Judge(v provisioning.Volume, now time.Time) (Facts, Verdict) {
	f := o.ownFacts(v, now)
	if !volume.ShouldDelete(v.PV) {
		return f, Judge(f)
	}
	sought := f.Sought()
	// After a start, all workers would list the twins of a crowd at once. In turns, the first one spares the others that.
	defer o.Holders.takeTurn()()
	alike := peersOf(sought)
	known, version := o.Holders.get(alike, now)
	if known.pvName != "" && known.pvName != v.Name {
		longest := o.Volume(known.pvName)
		isAsChosen := longest.PV != nil && Retains(longest.PV) == known.retained
		if isAsChosen && sought.SharesData(longest) {
			f.Twins = []*Twin{o.twin(longest, now)}
			if verdict := Judge(f); verdict.needsNoOtherTwin() {
				return f, verdict
			}
		}
	}

	f.Twins = o.twins(sought, now)
	if len(f.Twins) >= Crowd {
		longest := slices.MaxFunc(f.Twins, f.compareStay)
		o.Holders.remember(alike, holder{pvName: longest.Name, chosen: now, retained: longest.retains()}, version)
	}
	return f, Judge(f)
}

// needsNoOtherTwin reports whether a verdict that was reached with one twin may stand. Another twin could prevent a
// deletion, spare a report, or take over the data at once.
func (v Verdict) needsNoOtherTwin() bool {
	isReport := v.Action == Keep && v.Warns
	awaitsRemoval := v.Action == AwaitSidecar && v.Twin != nil
	return v.Action != Delete && !isReport && !awaitsRemoval
}

// ownFacts gathers the facts that concern only v.
func (o Objects) ownFacts(v provisioning.Volume, now time.Time) Facts {
	f := Facts{Settings: o.Settings, Now: now, Volume: v, Delay: o.Settings.DeletionDelay(v.PV, v.Class, now)}
	if attachments := o.AttachmentsOf(v.Name); len(attachments) > 0 {
		f.Attachment = attachments[0]
	}
	if volume.ShouldDelete(v.PV) {
		f.Claim = o.Claim(v.Claim.Namespace, v.Claim.Name)
		f.Asking = o.Asking(v.Name)
		if o.Circumstances != nil && rebind.IsPending(f.Claim) {
			f.Circumstances = o.Circumstances(f.Claim)
		}
	}
	if o.Complete != nil {
		o.Complete(&f)
	}
	return f
}

func (o Objects) twins(v provisioning.Volume, now time.Time) (twins []*Twin) {
	// These come first, because a volume stops being upcoming when Sharing knows its PersistentVolume.
	if o.Upcoming != nil {
		for _, upcoming := range o.Upcoming(v) {
			twins = append(twins, &Twin{Volume: upcoming})
		}
	}
	for _, other := range o.Sharing(v) {
		if other.Name != v.Name {
			twins = append(twins, o.twin(other, now))
		}
	}
	return twins
}

func (o Objects) twin(v provisioning.Volume, now time.Time) *Twin {
	if v.Directory.Family == directory.StaticNFS { // No driver deletes its volume, so it is never due.
		return &Twin{Volume: v, held: Verdict{Action: Ignore}}
	}
	return NewTwin(o.ownFacts(v, now))
}

// Index finds the volumes that share data, for a caller that has a list of PersistentVolumes and no cache.
type Index map[indexKey][]*corev1.PersistentVolume

// indexKey has one field set.
type indexKey struct{ handle, path string }

func keysOf(v provisioning.Volume) [2]indexKey {
	return [...]indexKey{{handle: v.Handle}, {path: v.Directory.Path}}
}

// Add adds the PersistentVolume of v.
func (index Index) Add(v provisioning.Volume) {
	for _, key := range keysOf(v) {
		if key != (indexKey{}) {
			index[key] = append(index[key], v.PV)
		}
	}
}

// Candidates returns the PersistentVolumes that have the handle of v or the path that it erases, some of them twice.
// The slice belongs to the caller.
func (index Index) Candidates(v provisioning.Volume) []*corev1.PersistentVolume {
	if !v.Directory.Known {
		return slices.Clone(index[indexKey{handle: v.Handle}])
	}
	return slices.Concat(index[indexKey{handle: v.Handle}], index[indexKey{path: v.Directory.Path}])
}
