package deleteguard

import (
	"maps"
	"sync"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/directory"
)

// holderLifetime is how long an entry of Holders is used. The entry expires because another
// PersistentVolume with the same data may have appeared, and that could end a wait.
const holderLifetime = time.Minute

// Holders speeds up deletions when many PersistentVolumes share a directory or a handle. For each such
// group, it remembers the holder, which is the PV that will keep the data longest. The other PVs are
// compared with the holder first. That is only a hint, because the holder is judged again each time.
//
// The zero value is ready to use, and Objects.Judge accepts nil. It is safe for concurrent use.
type Holders struct {
	// turn is held while a volume is judged, which does no I/O.
	turn sync.Mutex

	// mu guards the following fields.
	mu     sync.Mutex
	byData map[indexKey]map[peerGroup]holder
	// version counts the calls of Reconsider, so that remember can discard an outdated choice.
	version int
}

type holder struct {
	pvName   string
	chosenAt time.Time
	// retained reports that the PV had the reclaim policy Retain, so that no other can stay longer.
	retained bool
}

// peerGroup identifies the volumes that have the same holder. They have either the same directory,
// or the same handle and the same DeleteVolume call.
type peerGroup struct {
	data      indexKey
	directory directory.Directory
	call      deleteCall
}

func peerGroupOf(v provisioning.BackingVolume) peerGroup {
	if v.Directory.Known {
		return peerGroup{data: indexKey{path: v.Directory.Path}, directory: v.Directory}
	}
	return peerGroup{data: indexKey{handle: v.Handle}, call: deleteCallOf(v)}
}

// takeTurn waits until no other volume is being judged, and returns the function that ends the turn.
func (h *Holders) takeTurn() (end func()) {
	if h == nil {
		return func() {}
	}
	h.turn.Lock()
	return h.turn.Unlock
}

// get returns the holder, which is zero if it is unknown or expired, and the version for remember.
func (h *Holders) get(group peerGroup, now time.Time) (_ holder, version int) {
	if h == nil {
		return holder{}, 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if found := h.byData[group.data][group]; now.Before(found.chosenAt.Add(holderLifetime)) {
		return found, h.version
	}
	return holder{}, h.version
}

// remember stores the holder of a group. version is what get returned before the holder was chosen.
func (h *Holders) remember(group peerGroup, chosen holder, version int) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if version != h.version && !chosen.retained {
		// A PV was changed to Retain during the choice, and may stay longer than the chosen one.
		return
	}

	if h.byData == nil {
		h.byData = map[indexKey]map[peerGroup]holder{}
	}
	if h.byData[group.data] == nil {
		h.byData[group.data] = map[peerGroup]holder{}
	}
	h.byData[group.data][group] = chosen
}

// Reconsider must be called when v gets the reclaim policy Retain. It drops the holders that v outlasts.
func (h *Holders) Reconsider(v provisioning.BackingVolume) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(v, func(found holder) bool { return !found.retained })
	h.version++
}

// Forget frees the memory for a PersistentVolume that is gone.
func (h *Holders) Forget(v provisioning.BackingVolume) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(v, func(found holder) bool { return found.pvName == v.Name })
}

// drop forgets the matching holders of the directory and the handle of v. The caller must hold mu.
func (h *Holders) drop(v provisioning.BackingVolume, matches func(holder) bool) {
	for _, data := range keysOf(v) {
		maps.DeleteFunc(h.byData[data], func(_ peerGroup, found holder) bool { return matches(found) })
		if len(h.byData[data]) == 0 {
			delete(h.byData, data)
		}
	}
}
