package guard

import (
	"sync"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Holders remembers for each crowded directory the volume that stays longest. It is only a hint: that volume is judged
// anew each time. The zero value and nil remember none. Safe for concurrent use.
type Holders struct {
	// turn is held while a volume with a directory is judged, which does no I/O.
	turn sync.Mutex

	mu     sync.Mutex
	byPath map[string]map[directory.Directory]string
	// version counts the calls of Reconsider, so that a choice that was made before one is not remembered.
	version int
}

// takeTurn waits until no other volume with a directory is being judged, and returns the function that ends the turn.
func (h *Holders) takeTurn(d directory.Directory) (end func()) {
	if h == nil || !d.Known {
		return func() {}
	}
	h.turn.Lock()
	return h.turn.Unlock
}

func (h *Holders) get(d directory.Directory) (pvName string, version int) {
	if h == nil || !d.Known {
		return "", 0
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.byPath[d.Path][d], h.version
}

func (h *Holders) remember(d directory.Directory, pvName string, version int) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if version != h.version {
		return
	}
	if h.byPath == nil {
		h.byPath = map[string]map[directory.Directory]string{}
	}
	if h.byPath[d.Path] == nil {
		h.byPath[d.Path] = map[directory.Directory]string{}
	}
	h.byPath[d.Path][d] = pvName
}

// Reconsider must be called when a volume of the directory gets the reclaim policy Retain, which outlasts all others.
func (h *Holders) Reconsider(d directory.Directory) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.byPath, d.Path)
	h.version++
}

// Forget frees the memory for a PersistentVolume that is gone.
func (h *Holders) Forget(v provisioning.Volume) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, holder := range h.byPath[v.Directory.Path] {
		if holder == v.Name {
			delete(h.byPath, v.Directory.Path)
		}
	}
}
