package loop

import "sync"

// Locks is a set of named locks that never block, so that a worker can move on to other work
// instead of waiting. The zero value has no locked keys. Its methods may be called concurrently.
type Locks struct {
	mu sync.Mutex
	// held maps each locked key to the functions to call when it is unlocked.
	held map[string][]func()
}

// Try locks all the keys, and returns a function that unlocks them. If one of them is already
// locked, Try locks none, returns false, and calls unlocked later, when that key is released.
func (l *Locks) Try(unlocked func(), keys ...string) (release func(), ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, key := range keys {
		if waiting, held := l.held[key]; held {
			l.held[key] = append(waiting, unlocked)
			return nil, false
		}
	}

	if l.held == nil {
		l.held = map[string][]func(){}
	}
	for _, key := range keys {
		l.held[key] = nil
	}
	return func() {
		for _, unlocked := range l.unlock(keys) {
			unlocked()
		}
	}, true
}

// unlock returns the functions that were waiting for the keys, so that they are called without mu.
func (l *Locks) unlock(keys []string) (waiting []func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		waiting = append(waiting, l.held[key]...)
		delete(l.held, key)
	}
	return waiting
}
