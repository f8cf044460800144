package guard

import (
	"maps"
	"sync"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// holderLifetime is how long a holder is remembered. By then a twin may have come that would end a wait.
const holderLifetime = time.Minute

// Holders remembers for each crowded directory or handle the volume that stays longest. It is only a hint: that volume
// is judged anew each time. The zero value and nil remember none. Safe for concurrent use.
type Holders struct {
	// turn is held while a volume is judged, which does no I/O.
	turn sync.Mutex

	mu      sync.Mutex
	byCrowd map[indexKey]map[peers]holder
	// version counts the calls of Reconsider, so that a choice that was made before one is not remembered.
	version int
}

type holder struct {
	pvName string
	chosen time.Time
	// retained reports that it had Retain, so that no other twin can stay longer.
	retained bool
}

// peers identifies the volumes of a crowd for which the same twin stays longest.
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

// Reconsider must be called when v gets the reclaim policy Retain, with which it outlasts all its twins.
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

// drop forgets the holders that match, of the directory and of the handle of v. mu is held.
func (h *Holders) drop(v provisioning.Volume, matches func(holder) bool) {
	for _, crowd := range keysOf(v) {
		maps.DeleteFunc(h.byCrowd[crowd], func(_ peers, found holder) bool { return matches(found) })
		if len(h.byCrowd[crowd]) == 0 {
			delete(h.byCrowd, crowd)
		}
	}
}
