package provisioner

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// This file has the part of states that tells which volumes of claims may have the same data.

// claimVolume is the volume of a claim that has an operation, or whose PersistentVolume was just saved. It has neither
// Class nor PV.
type claimVolume struct {
	provisioning.Volume
	claim types.UID
	state provisioning.State
	// rank orders the volumes by when the driver returned their handle; zero until then.
	rank uint64
	// removed has the handles whose PersistentVolumes have vanished during the running call; see noteRemoved.
	removed []string
	// rejected is the volume whose PersistentVolume was rejected before the operation was reopened; nil
	// for none. The operation may return to it, so its data must not be deleted meanwhile.
	rejected *claimVolume
}

// withRejected returns v, and its rejected volume if it has one.
func (v claimVolume) withRejected() []claimVolume {
	if v.rejected == nil {
		return []claimVolume{v}
	}
	return []claimVolume{v, *v.rejected}
}

// isRequestedDirectory reports whether the request reuses its directory, and the driver has not
// returned the volume yet.
func (v claimVolume) isRequestedDirectory() bool {
	switch v.state.(type) {
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		return v.Directory.Known
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode, provisioning.Saved, provisioning.Unsaved:
	}
	return false
}

// claimVolumes has the volumes of claims, and their indexes. states.mu guards it.
type claimVolumes struct {
	byUID    map[types.UID]claimVolume
	lastRank uint64

	byHandle, byPath index[string]
	savedByName      index[string]
	returnedByClaim  index[types.NamespacedName] // the states Unsaved and Saved
	calling          sets.Set[types.UID]
	// The orphans that request a directory are indexed apart, because a class may give all its claims
	// the same one. These indexes may also have claims that the cache had merely not seen yet.
	orphansByPath  index[string]
	orphansByClaim index[types.NamespacedName]

	// holders and byHolder have what setHolder was told.
	holders  map[types.UID]string
	byHolder index[string]
}

func newClaimVolumes() claimVolumes {
	return claimVolumes{
		byUID:    map[types.UID]claimVolume{},
		byHandle: index[string]{}, byPath: index[string]{}, savedByName: index[string]{},
		returnedByClaim: index[types.NamespacedName]{}, calling: sets.Set[types.UID]{},
		orphansByPath: index[string]{}, orphansByClaim: index[types.NamespacedName]{},
		holders: map[types.UID]string{}, byHolder: index[string]{},
	}
}

func (vs *claimVolumes) add(v claimVolume) {
	vs.byUID[v.claim] = v
	for _, data := range v.withRejected() {
		if data.Handle != "" {
			vs.byHandle.add(data.Handle, v.claim)
		}
		if data.Directory != (directory.Directory{}) {
			vs.byPath.add(data.Directory.Path, v.claim)
		}
	}

	switch v.state.(type) {
	case provisioning.Saved:
		vs.savedByName.add(v.Name, v.claim)
		vs.returnedByClaim.add(v.Claim, v.claim)
	case provisioning.Unsaved:
		vs.returnedByClaim.add(v.Claim, v.claim)
	case provisioning.Creating:
		vs.calling.Insert(v.claim)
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
func (s *states) putVolume(claim types.UID, state provisioning.State) {
	vs := &s.volumes
	before := vs.byUID[claim]
	vs.remove(claim)
	if _, blocked := state.(provisioning.Blocked); !blocked {
		vs.dropHolder(claim)
	}

	now := claimVolume{claim: claim, state: state}
	switch state := state.(type) {
	case nil, provisioning.Skipped, provisioning.Blocked, provisioning.AwaitingNode:
		return
	case provisioning.Saved:
		now.Volume, now.rank = before.Volume, before.rank
		now.Name, now.Claim = state.PV, claimName(state.Claim)
	case provisioning.Unsaved:
		now.Volume = provisioning.Volume{
			Name: state.PV.Name, Handle: state.Handle, Claim: claimName(state.Plan.Claim), Directory: directory.OfPV(state.PV),
		}
		vs.lastRank++
		now.rank = cmp.Or(before.rank, vs.lastRank)
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		op, _ := provisioning.OperationOf(state)
		now.Volume, now.rejected = requestedVolume(op.Plan), before.rejected
		if _, reopened := before.state.(provisioning.Unsaved); reopened {
			now.rejected = new(before)
		}
	}

	vs.add(now)
	s.indexOrphan(now)
}

// claimChanged must be called after each change of a cached claim, which may have orphaned its operation.
func (s *states) claimChanged(claim types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.indexOrphan(s.volumes.byUID[claim])
}

// indexOrphan adds the volume to the indexes of orphans if it belongs there. mu is held.
func (s *states) indexOrphan(v claimVolume) {
	if v.isRequestedDirectory() && s.isOrphaned(v.claim) {
		s.volumes.orphansByPath.add(v.Directory.Path, v.claim)
		s.volumes.orphansByClaim.add(v.Claim, v.claim)
	}
}

// sharing returns the volumes of other claims whose data DeleteVolume for v may erase, sorted by name.
func (s *states) sharing(v provisioning.Volume, claim types.UID) (found []claimVolume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	candidates := s.volumes.byHandle[v.Handle]
	if v.Directory.Known {
		candidates = candidates.Union(s.volumes.byPath[v.Directory.Path])
	}

	for uid := range candidates {
		for _, other := range s.volumes.byUID[uid].withRejected() {
			if uid != claim && v.SharesData(other.Volume) {
				found = append(found, other)
			}
		}
	}
	slices.SortFunc(found, func(a, b claimVolume) int { return cmp.Compare(a.Name, b.Name) })
	return found
}

func (s *states) volumeOf(claim types.UID) claimVolume {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.volumes.byUID[claim]
}

// savedFor returns the names of the PersistentVolumes that were just saved for claims of that name, or may have been:
// the response to the request can be on its way, or lost.
func (s *states) savedFor(name types.NamespacedName) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for claim := range s.volumes.returnedByClaim[name] {
		names = append(names, s.volumes.byUID[claim].Name)
	}
	return names
}

// hasOrphanedDirectories reports whether orphansSharing or orphansNamed may find anything.
func (s *states) hasOrphanedDirectories() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.volumes.orphansByPath) > 0
}

// orphansSharing returns the claims of the orphaned operations that request the directory of v.
func (s *states) orphansSharing(v provisioning.Volume) (claims []types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for claim := range s.volumes.orphansByPath[v.Directory.Path] {
		if s.volumes.byUID[claim].SharesData(v) {
			claims = append(claims, claim)
		}
	}
	return claims
}

// orphansNamed returns the claims of that name whose operation is orphaned and reuses a directory.
func (s *states) orphansNamed(name types.NamespacedName) []types.UID {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.volumes.orphansByClaim[name].UnsortedList()
}

// setHolder says which PersistentVolume has the volume that the driver has returned for the claim. That is kept while
// the claim is Blocked.
func (s *states) setHolder(claim types.UID, pvName string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.volumes.dropHolder(claim)
	s.volumes.holders[claim] = pvName
	s.volumes.byHolder.add(pvName, claim)
}

func (vs *claimVolumes) dropHolder(claim types.UID) {
	vs.byHolder.remove(vs.holders[claim], claim)
	delete(vs.holders, claim)
}

// holderFor returns what setHolder was told; empty for nothing.
func (s *states) holderFor(claim types.UID) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.volumes.holders[claim]
}

// noteRemoved tells the running calls that a PersistentVolume has vanished, and returns the claims that wait for that.
func (s *states) noteRemoved(pvName, handle string) (waiting []types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	vs := &s.volumes
	for claim := range vs.calling {
		v := vs.byUID[claim]
		v.removed = append(v.removed, handle)
		vs.byUID[claim] = v
	}

	// Otherwise the volume would seem to wait for the cache to learn of its PersistentVolume.
	for claim := range vs.savedByName[pvName] {
		vs.remove(claim)
	}
	return vs.byHolder[pvName].UnsortedList()
}
