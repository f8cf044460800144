package provisioner

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/types"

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
}

// putVolume keeps volumes and reusing up to date with the new state of a claim. mu is held.
func (s *states) putVolume(claim types.UID, state provisioning.State) {
	before := s.volumes[claim]
	delete(s.volumes, claim)
	delete(s.reusing, claim)
	if _, blocked := state.(provisioning.Blocked); !blocked {
		delete(s.holders, claim)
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
		s.lastRank++
		now.rank = cmp.Or(before.rank, s.lastRank)
	case provisioning.Beginning, provisioning.Creating, provisioning.Uncertain:
		op, _ := provisioning.OperationOf(state)
		if now.Volume = requestedVolume(op.Plan); now.Directory.Known {
			s.reusing[claim] = true
		}
	}
	s.volumes[claim] = now
}

// sharing returns the volumes of other claims whose data DeleteVolume for v may erase, sorted by name.
func (s *states) sharing(v provisioning.Volume, claim types.UID) (found []claimVolume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for uid, other := range s.volumes {
		if uid != claim && v.SharesData(other.Volume) {
			found = append(found, other)
		}
	}
	slices.SortFunc(found, func(a, b claimVolume) int { return cmp.Compare(a.Name, b.Name) })
	return found
}

func (s *states) volumeOf(claim types.UID) claimVolume {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.volumes[claim]
}

// reusingVolumes returns the volumes whose request reuses its directory, and that the driver has not returned yet.
func (s *states) reusingVolumes() (found []claimVolume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for claim := range s.reusing {
		found = append(found, s.volumes[claim])
	}
	return found
}

// setHolder says which PersistentVolume has the volume that the driver has returned for the claim. That is kept while
// the claim is Blocked.
func (s *states) setHolder(claim types.UID, pvName string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holders[claim] = pvName
}

// holderFor returns what setHolder was told; empty for nothing.
func (s *states) holderFor(claim types.UID) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.holders[claim]
}

// noteRemoved tells the running calls that a PersistentVolume has vanished, and returns the claims that wait for that.
func (s *states) noteRemoved(pvName, handle string) (waiting []types.UID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for claim, v := range s.volumes {
		if _, calling := v.state.(provisioning.Creating); calling {
			v.removed = append(v.removed, handle)
			s.volumes[claim] = v
		}
		// Otherwise the volume would seem to wait for the cache to learn of its PersistentVolume.
		if _, saved := v.state.(provisioning.Saved); saved && v.Name == pvName {
			delete(s.volumes, claim)
		}
	}
	for claim, holder := range s.holders {
		if holder == pvName {
			waiting = append(waiting, claim)
		}
	}
	return waiting
}
