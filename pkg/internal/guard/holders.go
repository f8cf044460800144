package guard

import (
	"maps"
	"sync"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// holderLifetime is how long an entry of Holders is used. By then, another PersistentVolume with the
// same data may have appeared, which would end a wait.
const holderLifetime = time.Minute

// Holders speeds up deletions where many PersistentVolumes, called a crowd, share a directory or a
// handle. It remembers the holder, which is the one that will keep the data longest, so that the
// others can be compared with it first. That is only a hint, because the holder is judged again each
// time. The zero value is ready to use, and Objects.Judge accepts nil. It is safe for concurrent use.
type Holders struct {
	// turn is held while a volume is judged, which does no I/O.
	turn sync.Mutex

	mu      sync.Mutex
	byCrowd map[indexKey]map[peers]holder
	// version counts the calls of Reconsider, so that remember can discard an outdated choice.
	version int
}

type holder struct {
	pvName string
	chosen time.Time
	// retained reports that the PV had the reclaim policy Retain, so that no other can stay longer.
	retained bool
}

// peers identifies the volumes of a crowd that have the same holder.
type peers struct {
	crowd     indexKey
	directory directory.Directory
	call      deleteCall
}

func peersOf(v provisioning.Volume) peers {
	if v.Directory.Known {
		return peers{crowd: indexKey{path: v.Directory.Path}, directory: v.Directory}
	}
	return peers{crowd: indexKey{handle: v.Handle}, call: deleteCallOf(v)}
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
func (h *Holders) get(p peers, now time.Time) (_ holder, version int) {
	if h == nil {
		return holder{}, 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if found := h.byCrowd[p.crowd][p]; now.Before(found.chosen.Add(holderLifetime)) {
		return found, h.version
	}
	return holder{}, h.version
}

func (h *Holders) remember(p peers, chosen holder, version int) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if version != h.version && !chosen.retained {
		return
	}
	if h.byCrowd == nil {
		h.byCrowd = map[indexKey]map[peers]holder{}
	}
	if h.byCrowd[p.crowd] == nil {
		h.byCrowd[p.crowd] = map[peers]holder{}
	}
	h.byCrowd[p.crowd][p] = chosen
}

// Reconsider must be called when v gets the reclaim policy Retain, with which it outlasts the others.
func (h *Holders) Reconsider(v provisioning.Volume) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(v, func(found holder) bool { return !found.retained })
	h.version++
}

// Forget frees the memory for a PersistentVolume that is gone.
func (h *Holders) Forget(v provisioning.Volume) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.drop(v, func(found holder) bool { return found.pvName == v.Name })
}

// drop forgets the matching holders of the directory and the handle of v. The caller must hold mu.
func (h *Holders) drop(v provisioning.Volume, matches func(holder) bool) {
	for _, crowd := range keysOf(v) {
		maps.DeleteFunc(h.byCrowd[crowd], func(_ peers, found holder) bool { return matches(found) })
		if len(h.byCrowd[crowd]) == 0 {
			delete(h.byCrowd, crowd)
		}
	}
}
