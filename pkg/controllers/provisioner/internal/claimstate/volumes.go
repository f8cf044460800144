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
	// Rank orders the volumes by when they became ready to be saved; zero until then.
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

// claimVolumes has the volumes of claims, and their indexes. Table.mu guards it.
type claimVolumes struct {
	byUID    map[types.UID]Volume
	lastRank uint64

	byHandle, byPath index[string]
	savedByName      index[string]
	returnedByClaim  index[types.NamespacedName] // the states Unsaved and Saved
	calling          sets.Set[types.UID]

	// holders and byHolder have what SetHolder was told.
	holders  map[types.UID]string
	byHolder index[string]
}

func newClaimVolumes() claimVolumes {
	return claimVolumes{
		byUID:    map[types.UID]Volume{},
		byHandle: index[string]{}, byPath: index[string]{}, savedByName: index[string]{},
		returnedByClaim: index[types.NamespacedName]{}, calling: sets.Set[types.UID]{},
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
		now.Volume = before.Volume
		now.Rank = before.Rank
		now.Name = state.PV
		now.Claim = NameOf(state.Claim)
	case provisioning.Unsaved:
		now.Volume = provisioning.Volume{
			Name: state.PV.Name, Handle: state.Handle, Claim: NameOf(state.Plan.Claim), Directory: directory.OfPV(state.PV),
		}
		vs.lastRank++
		now.Rank = cmp.Or(before.Rank, vs.lastRank)
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		op, _ := provisioning.OperationOf(state)
		now.Volume = RequestedVolume(op.Plan)
		now.rejected = before.rejected
		if _, reopened := before.State.(provisioning.Unsaved); reopened {
			now.rejected = new(before)
		} else if earlier, found := provisioning.OperationOf(before.State); found && earlier.Plan.ClassDigest == op.Plan.ClassDigest {
			now.Handle = before.Handle // The next call will probably return the same volume.
		}
	}

	vs.add(now)
}

// SetHandle says which volume the driver has returned for the running call of the claim. That is kept
// for the further calls of the operation, unless its class changes.
func (t *Table) SetHandle(claim types.UID, handle string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.volumes.byUID[claim]
	t.volumes.remove(claim)
	v.Handle = handle
	t.volumes.add(v)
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

// SetHolder says which PersistentVolume has the volume that the driver has returned for the claim; empty for none.
// That is kept while the claim is Blocked.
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

// IsWithheld reports whether SetHolder was called: the claim is Blocked although the driver has returned a volume.
func (t *Table) IsWithheld(claim types.UID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, found := t.volumes.holders[claim]
	return found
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
