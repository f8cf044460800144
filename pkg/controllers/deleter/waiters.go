package deleter

import (
	"maps"
	"slices"
	"sync"

	"k8s.io/apimachinery/pkg/types"
)

// waiters knows for which object a deletion waits: for a twin, or for the operation of its claim. That only makes the
// next attempt come sooner, since each such wait also has a timer. The zero value is empty. Safe for concurrent use.
type waiters struct {
	mu sync.Mutex
	// awaited has the UID of the object by the name of the waiting PersistentVolume, and byUID the reverse.
	awaited map[string]types.UID
	byUID   map[types.UID]map[string]bool
}

// set says for which object a PersistentVolume waits; empty for none.
func (w *waiters) set(pvName string, uid types.UID) {
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.awaited[pvName]
	delete(w.awaited, pvName)
	if delete(w.byUID[before], pvName); len(w.byUID[before]) == 0 {
		delete(w.byUID, before)
	}
	if uid == "" {
		return
	}
	if w.awaited == nil {
		w.awaited, w.byUID = map[string]types.UID{}, map[types.UID]map[string]bool{}
	}
	if w.byUID[uid] == nil {
		w.byUID[uid] = map[string]bool{}
	}
	w.awaited[pvName], w.byUID[uid][pvName] = uid, true
}

// take returns the PersistentVolumes that wait for the object, sorted, and forgets that they do.
func (w *waiters) take(uid types.UID) []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.byUID[uid]) == 0 {
		return nil
	}
	names := slices.Sorted(maps.Keys(w.byUID[uid]))
	delete(w.byUID, uid)
	for _, name := range names {
		delete(w.awaited, name)
	}
	return names
}

// all returns the PersistentVolumes that wait for any object, sorted.
func (w *waiters) all() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Sorted(maps.Keys(w.awaited))
}
