package claimstate

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the part of Table that tells which volumes of claims may have the same data.

// Volume is the volume of a claim that has an operation, or whose PersistentVolume was just saved. It has neither
// Class nor PV.
type Volume struct {
	provisioning.Volume
	UID   types.UID // of the claim
	State provisioning.State
	// Rank orders the volumes by when the driver returned their handle; zero until then.
	Rank uint64
	// Removed has the handles whose PersistentVolumes have vanished during the running call; see NoteRemoved.
	Removed []string
	// rejected is the volume whose PersistentVolume was rejected before the operation was reopened; nil
	// for none. The operation may return to it, so its data must not be deleted meanwhile.
	rejected *Volume
}

// withRejected returns v, and its rejected volume if it has one.
func (v Volume) withRejected() []Volume {
	if v.rejected == nil {
		return []Volume{v}
	}
	return []Volume{v, *v.rejected}
}

// isRequestedDirectory reports whether the request reuses its directory, and the driver has not
// returned the volume yet.
func (v Volume) isRequestedDirectory() bool {
	switch v.State.(type) {
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		return v.Directory.Known
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode, provisioning.Saved, provisioning.Unsaved:
	}
	return false
}

// claimVolumes has the volumes of claims, and their indexes. Table.mu guards it.
type claimVolumes struct {
	byUID    map[types.UID]Volume
	lastRank uint64

	byHandle, byPath index[string]
	savedByName      index[string]
	returnedByClaim  index[types.NamespacedName] // the states Unsaved and Saved
	calling          sets.Set[types.UID]
	// The orphans that request a directory are indexed apart, because a class may give all its claims
	// the same one. These indexes may also have claims that the cache had merely not seen yet.
	orphansByPath  index[string]
	orphansByClaim index[types.NamespacedName]

	// holders and byHolder have what SetHolder was told.
	holders  map[types.UID]string
	byHolder index[string]
}

func newClaimVolumes() claimVolumes {
	return claimVolumes{
		byUID:    map[types.UID]Volume{},
		byHandle: index[string]{}, byPath: index[string]{}, savedByName: index[string]{},
		returnedByClaim: index[types.NamespacedName]{}, calling: sets.Set[types.UID]{},
		orphansByPath: index[string]{}, orphansByClaim: index[types.NamespacedName]{},
		holders: map[types.UID]string{}, byHolder: index[string]{},
	}
}

func (vs *claimVolumes) add(v Volume) {
	vs.byUID[v.UID] = v
	for _, data := range v.withRejected() {
		if data.Handle != "" {
			vs.byHandle.add(data.Handle, v.UID)
		}
		if data.Directory != (directory.Directory{}) {
			vs.byPath.add(data.Directory.Path, v.UID)
		}
	}

	switch v.State.(type) {
	case provisioning.Saved:
		vs.savedByName.add(v.Name, v.UID)
		vs.returnedByClaim.add(v.Claim, v.UID)
	case provisioning.Unsaved:
		vs.returnedByClaim.add(v.Claim, v.UID)
	case provisioning.Creating:
		vs.calling.Insert(v.UID)
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode, provisioning.Beginning, provisioning.Uncertain:
	}
}

func (vs *claimVolumes) remove(claim types.UID) {
	v := vs.byUID[claim]
	delete(vs.byUID, claim)
	for _, data := range v.withRejected() {
		vs.byHandle.remove(data.Handle, claim)
		vs.byPath.remove(data.Directory.Path, claim)
	}
	vs.savedByName.remove(v.Name, claim)
	vs.returnedByClaim.remove(v.Claim, claim)
	vs.calling.Delete(claim)
	vs.orphansByPath.remove(v.Directory.Path, claim)
	vs.orphansByClaim.remove(v.Claim, claim)
}

// putVolume keeps volumes up to date with the new state of a claim. mu is held.
func (t *Table) putVolume(claim types.UID, state provisioning.State) {
	vs := &t.volumes
	before := vs.byUID[claim]
	vs.remove(claim)
	if _, blocked := state.(provisioning.Blocked); !blocked {
		vs.dropHolder(claim)
	}

	now := Volume{UID: claim, State: state}
	switch state := state.(type) {
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode:
		return
	case provisioning.Saved:
		now.Volume, now.Rank = before.Volume, before.Rank
		now.Name, now.Claim = state.PV, NameOf(state.Claim)
	case provisioning.Unsaved:
		now.Volume = provisioning.Volume{
			Name: state.PV.Name, Handle: state.Handle, Claim: NameOf(state.Plan.Claim), Directory: directory.OfPV(state.PV),
		}
		vs.lastRank++
		now.Rank = cmp.Or(before.Rank, vs.lastRank)
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		op, _ := provisioning.OperationOf(state)
		now.Volume, now.rejected = RequestedVolume(op.Plan), before.rejected
		if _, reopened := before.State.(provisioning.Unsaved); reopened {
			now.rejected = new(before)
		}
	}

	vs.add(now)
	t.indexOrphan(now)
}

// ClaimChanged must be called after each change of a cached claim, which may have orphaned its operation.
func (t *Table) ClaimChanged(claim types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.indexOrphan(t.volumes.byUID[claim])
}

// indexOrphan adds the volume to the indexes of orphans if it belongs there. mu is held.
func (t *Table) indexOrphan(v Volume) {
	if v.isRequestedDirectory() && t.isBoundOrDeleted(v.UID) {
		t.volumes.orphansByPath.add(v.Directory.Path, v.UID)
		t.volumes.orphansByClaim.add(v.Claim, v.UID)
	}
}

// Sharing returns the volumes of other claims whose data DeleteVolume for v may erase, sorted by name.
func (t *Table) Sharing(v provisioning.Volume, claim types.UID) (found []Volume) {
	t.mu.Lock()
	defer t.mu.Unlock()
	candidates := t.volumes.byHandle[v.Handle]
	if v.Directory.Known {
		candidates = candidates.Union(t.volumes.byPath[v.Directory.Path])
	}

	for uid := range candidates {
		for _, other := range t.volumes.byUID[uid].withRejected() {
			if uid != claim && v.SharesData(other.Volume) {
				found = append(found, other)
			}
		}
	}
	slices.SortFunc(found, func(a, b Volume) int { return cmp.Compare(a.Name, b.Name) })
	return found
}

// VolumeOf returns the volume of the claim; zero for none.
func (t *Table) VolumeOf(claim types.UID) Volume {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.volumes.byUID[claim]
}

// SavedFor returns the names of the PersistentVolumes that were just saved for claims of that name, or may have been:
// the response to the request can be on its way, or lost.
func (t *Table) SavedFor(name types.NamespacedName) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for claim := range t.volumes.returnedByClaim[name] {
		names = append(names, t.volumes.byUID[claim].Name)
	}
	return names
}

// HasOrphanedDirectories reports whether OrphansSharing or OrphansNamed may find anything.
func (t *Table) HasOrphanedDirectories() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.volumes.orphansByPath) > 0
}

// OrphansSharing returns the claims of the orphaned operations that request the directory of v.
func (t *Table) OrphansSharing(v provisioning.Volume) (claims []types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for claim := range t.volumes.orphansByPath[v.Directory.Path] {
		if t.volumes.byUID[claim].SharesData(v) {
			claims = append(claims, claim)
		}
	}
	return claims
}

// OrphansNamed returns the claims of that name whose operation is orphaned and reuses a directory.
func (t *Table) OrphansNamed(name types.NamespacedName) []types.UID {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.volumes.orphansByClaim[name].UnsortedList()
}

// SetHolder says which PersistentVolume has the volume that the driver has returned for the claim. That is kept while
// the claim is Blocked.
func (t *Table) SetHolder(claim types.UID, pvName string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.volumes.dropHolder(claim)
	t.volumes.holders[claim] = pvName
	t.volumes.byHolder.add(pvName, claim)
}

func (vs *claimVolumes) dropHolder(claim types.UID) {
	vs.byHolder.remove(vs.holders[claim], claim)
	delete(vs.holders, claim)
}

// HolderFor returns what SetHolder was told; empty for nothing.
func (t *Table) HolderFor(claim types.UID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.volumes.holders[claim]
}

// NoteRemoved tells the running calls that a PersistentVolume has vanished, and returns the claims that wait for that.
func (t *Table) NoteRemoved(pvName, handle string) (waiting []types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	vs := &t.volumes
	for claim := range vs.calling {
		v := vs.byUID[claim]
		v.Removed = append(v.Removed, handle)
		vs.byUID[claim] = v
	}

	// Otherwise the volume would seem to wait for the cache to learn of its PersistentVolume.
	for claim := range vs.savedByName[pvName] {
		vs.remove(claim)
	}
	return vs.byHolder[pvName].UnsortedList()
}
