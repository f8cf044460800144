package claimstate

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the part of Table that tracks volumes which the cache of PersistentVolumes may not
// show yet. Some drivers give several claims the same handle or directory, so deleting one volume
// could erase the data of another that is still being created.

// Volume is the volume of a claim that is being provisioned, or whose PersistentVolume was just
// saved. Its fields Class and PV are not set.
type Volume struct {
	provisioning.Volume
	// UID and State are those of the claim.
	UID   types.UID
	State provisioning.State
	// Rank orders the volumes by when they became ready to be saved. It is zero until then.
	Rank uint64
	// Removed has the handles of the PersistentVolumes that have vanished during the running
	// CreateVolume call; see NoteRemoved.
	Removed []string
	// rejected is the claim's earlier volume if its PersistentVolume was rejected and the operation
	// was reopened. The operation may return to that volume, so its data must not be deleted.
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

	byHandle index[string]
	// byPath indexes the claims by the path of their volume's directory.
	byPath index[string]
	// savedByName indexes the claims in the state Saved by the name of their PersistentVolume.
	savedByName index[string]
	// returnedByClaim indexes the claims in the states Unsaved and Saved by their own name.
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
		byUID:           map[types.UID]Volume{},
		byHandle:        index[string]{},
		byPath:          index[string]{},
		savedByName:     index[string]{},
		returnedByClaim: index[types.NamespacedName]{},
		calling:         sets.Set[types.UID]{},
		holders:         map[types.UID]string{},
		byHolder:        index[string]{},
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
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode,
		provisioning.Beginning, provisioning.Uncertain:
		// These states have no index of their own.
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

// putVolume updates t.volumes for the new state of a claim. The caller holds t.mu.
func (t *Table) putVolume(claim types.UID, state provisioning.State) {
	volumes := &t.volumes
	before := volumes.byUID[claim]
	volumes.remove(claim)
	if _, blocked := state.(provisioning.Blocked); !blocked {
		volumes.dropHolder(claim)
	}

	now := Volume{UID: claim, State: state}
	switch state := state.(type) {
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode:
		return // These states have no volume to track.
	case provisioning.Saved:
		now.Volume = before.Volume
		now.Rank = before.Rank
		now.Name = state.PV
		now.Claim = NameOf(state.Claim)
	case provisioning.Unsaved:
		now.Volume = provisioning.Volume{
			Name:      state.PV.Name,
			Handle:    state.Handle,
			Claim:     NameOf(state.Plan.Claim),
			Directory: directory.OfPV(state.PV),
		}
		volumes.lastRank++
		now.Rank = cmp.Or(before.Rank, volumes.lastRank)
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		op, _ := provisioning.OperationOf(state)
		now.Volume = RequestedVolume(op.Plan)
		now.rejected = before.rejected
		if _, reopened := before.State.(provisioning.Unsaved); reopened {
			now.rejected = new(before)
		} else if earlier, found := provisioning.OperationOf(before.State); found &&
			earlier.Plan.ClassDigest == op.Plan.ClassDigest {
			now.Handle = before.Handle // The next call will probably return the same volume.
		}
	}

	volumes.add(now)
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

// VolumeOf returns the volume of the claim, or the zero value if it has none.
func (t *Table) VolumeOf(claim types.UID) Volume {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.volumes.byUID[claim]
}

// SavedFor returns the names of the PersistentVolumes that were just saved for claims of that name.
// It includes the unsaved ones, because the API server's response may be on its way, or lost.
func (t *Table) SavedFor(name types.NamespacedName) (names []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for claim := range t.volumes.returnedByClaim[name] {
		names = append(names, t.volumes.byUID[claim].Name)
	}
	return names
}

// SetHolder notes that the claim can't have the volume that the driver has returned. pvName is its
// holder, or "" if none is known. The note is kept while the claim is Blocked.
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

// NoteRemoved notes for each running call that a PersistentVolume with the handle has vanished. It
// returns the claims whose holder that PersistentVolume was.
func (t *Table) NoteRemoved(pvName, handle string) (waiting []types.UID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	volumes := &t.volumes
	for claim := range volumes.calling {
		v := volumes.byUID[claim]
		v.Removed = append(v.Removed, handle)
		volumes.byUID[claim] = v
	}

	// A saved volume would otherwise seem to wait for the cache to get its PersistentVolume.
	for claim := range volumes.savedByName[pvName] {
		volumes.remove(claim)
	}
	return volumes.byHolder[pvName].UnsortedList()
}
