package claimstate

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// This file has the part of Table that tracks volumes which the cache of PersistentVolumes may not
// show yet. Some drivers give several claims the same handle or directory, so deleting one volume
// could erase the data of another that is still being created.

// UpcomingVolume is the volume of a claim that is being provisioned, or whose PersistentVolume was just
// saved. Its fields Class and PV are not set.
type UpcomingVolume struct {
	provisioning.BackingVolume
	// UID and State are those of the claim.
	UID   types.UID
	State provisioning.State
	// Rank orders the volumes by when they became ready to be saved. It is zero until then.
	Rank uint64
	// Removed has the handles of the PersistentVolumes that have vanished during the running
	// CreateVolume call; see NoteRemoved.
	Removed []string
	// rejected is the volume from an earlier call, if the API server rejected its PersistentVolume
	// and the operation then went back to calling the driver. The operation may return to that
	// volume, so its data must not be deleted.
	rejected *UpcomingVolume
}

// withRejected returns v, and its rejected volume if it has one.
func (v UpcomingVolume) withRejected() []UpcomingVolume {
	if v.rejected == nil {
		return []UpcomingVolume{v}
	}
	return []UpcomingVolume{v, *v.rejected}
}

// claimVolumes has the volumes of claims, and their indexes. Table.mu guards it.
type claimVolumes struct {
	byUID    map[types.UID]UpcomingVolume
	lastRank uint64

	byHandle index[string]
	// byPath indexes the claims by the path of their volume's directory.
	byPath index[string]
	// savedByName indexes the claims in the state Saved by the name of their PersistentVolume.
	savedByName index[string]
	// returnedByClaim indexes the claims whose volume the driver has returned (the states Unsaved
	// and Saved) by the claim's namespace and name.
	returnedByClaim index[types.NamespacedName]
	// calling has the claims in the state Creating.
	calling sets.Set[types.UID]

	// holders maps a claim to its holder, which is the PersistentVolume that already has the volume
	// that the driver returned for the claim. byHolder is the reverse index.
	holders  map[types.UID]string
	byHolder index[string]
}

func newClaimVolumes() claimVolumes {
	return claimVolumes{
		byUID:           map[types.UID]UpcomingVolume{},
		byHandle:        index[string]{},
		byPath:          index[string]{},
		savedByName:     index[string]{},
		returnedByClaim: index[types.NamespacedName]{},
		calling:         sets.Set[types.UID]{},
		holders:         map[types.UID]string{},
		byHolder:        index[string]{},
	}
}

func (vs *claimVolumes) add(v UpcomingVolume) {
	vs.byUID[v.UID] = v
	for _, tracked := range v.withRejected() {
		if tracked.Handle != "" {
			vs.byHandle.add(tracked.Handle, v.UID)
		}
		if tracked.Directory != (directory.Directory{}) {
			vs.byPath.add(tracked.Directory.Path, v.UID)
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
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode,
		provisioning.Beginning, provisioning.Uncertain:
		// These states have no index of their own.
	}
}

func (vs *claimVolumes) remove(claim types.UID) {
	v := vs.byUID[claim]
	delete(vs.byUID, claim)
	for _, tracked := range v.withRejected() {
		vs.byHandle.remove(tracked.Handle, claim)
		vs.byPath.remove(tracked.Directory.Path, claim)
	}
	vs.savedByName.remove(v.Name, claim)
	vs.returnedByClaim.remove(v.Claim, claim)
	vs.calling.Delete(claim)
}

// putVolume updates t.volumes for the new state of a claim. The caller holds t.mu.
func (t *Table) putVolume(claim types.UID, state provisioning.State) {
	volumes := &t.volumes
	previous := volumes.byUID[claim]
	volumes.remove(claim)
	if _, blocked := state.(provisioning.Blocked); !blocked {
		volumes.dropHolder(claim)
	}

	current := UpcomingVolume{UID: claim, State: state}
	switch state := state.(type) {
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode:
		return // These states have no volume to track.
	case provisioning.Saved:
		current.BackingVolume = previous.BackingVolume
		current.Rank = previous.Rank
		current.Name = state.PV
		current.Claim = NameOf(state.Claim)
	case provisioning.Unsaved:
		current.BackingVolume = provisioning.BackingVolume{
			Name:      state.PV.Name,
			Handle:    state.Handle,
			Claim:     NameOf(state.Plan.Claim),
			Directory: directory.OfPV(state.PV),
		}
		volumes.lastRank++
		current.Rank = cmp.Or(previous.Rank, volumes.lastRank) // A retry of the save keeps its rank.
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		op, _ := provisioning.OperationOf(state)
		current.BackingVolume = RequestedVolume(op.Plan)
		current.rejected = previous.rejected
		if _, reopened := previous.State.(provisioning.Unsaved); reopened {
			// The PersistentVolume wasn't saved, and the operation calls the driver again.
			current.rejected = new(previous)
		} else if previousOp, found := provisioning.OperationOf(previous.State); found &&
			previousOp.Plan.ClassDigest == op.Plan.ClassDigest {
			current.Handle = previous.Handle // With the same class, the next call probably returns the same volume.
		}
	}

	volumes.add(current)
}

// SetHandle stores the handle that the driver has returned for the claim's running call. It is kept
// for further calls of the operation, unless the class changes.
func (t *Table) SetHandle(claim types.UID, handle string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	v := t.volumes.byUID[claim]
	t.volumes.remove(claim)
	v.Handle = handle
	t.volumes.add(v)
}

// Sharing returns the volumes of other claims whose data may be erased if v is deleted, sorted by name.
func (t *Table) Sharing(v provisioning.BackingVolume, claim types.UID) (found []UpcomingVolume) {
	t.mu.Lock()
	defer t.mu.Unlock()
	candidates := t.volumes.byHandle[v.Handle]
	if v.Directory.Known {
		candidates = candidates.Union(t.volumes.byPath[v.Directory.Path])
	}

	for uid := range candidates {
		for _, other := range t.volumes.byUID[uid].withRejected() {
			if uid != claim && v.SharesData(other.BackingVolume) {
				found = append(found, other)
			}
		}
	}
	slices.SortFunc(found, func(a, b UpcomingVolume) int { return cmp.Compare(a.Name, b.Name) })
	return found
}

// VolumeOf returns the volume of the claim, or the zero value if it has none.
func (t *Table) VolumeOf(claim types.UID) UpcomingVolume {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.volumes.byUID[claim]
}

// SavedFor returns the names of the PersistentVolumes that were just saved for claims with that
// name. It includes PersistentVolumes that still count as unsaved, because the API server may have
// saved them although its response is late or lost.
func (t *Table) SavedFor(name types.NamespacedName) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for claim := range t.volumes.returnedByClaim[name] {
		names = append(names, t.volumes.byUID[claim].Name)
	}
	return names
}

// SetHolder notes that the claim can't have the volume that the driver has returned. pvName is the
// volume's holder, or "" if no holder is known. The note is kept while the claim is Blocked.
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

// HolderFor returns the name that SetHolder has stored for the claim, or "" if there is none.
func (t *Table) HolderFor(claim types.UID) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.volumes.holders[claim]
}

// IsWithheld reports whether SetHolder was called for the claim, which means that it is Blocked
// although the driver has returned a volume.
func (t *Table) IsWithheld(claim types.UID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, found := t.volumes.holders[claim]
	return found
}

// NoteRemoved is called when a PersistentVolume has vanished. It adds the handle to UpcomingVolume.Removed
// for each running call, and returns the claims whose holder was that PersistentVolume.
func (t *Table) NoteRemoved(pvName, handle string) (waiting []types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	volumes := &t.volumes
	for claim := range volumes.calling {
		v := volumes.byUID[claim]
		v.Removed = append(v.Removed, handle)
		volumes.byUID[claim] = v
	}

	// Drop the saved volume, or it would look as if the cache had yet to get its PersistentVolume.
	for claim := range volumes.savedByName[pvName] {
		volumes.remove(claim)
	}
	return volumes.byHolder[pvName].UnsortedList()
}
