package loop

import "sync"

// Locks is a set of named locks that never block, so that a worker can move on to other work
// instead of waiting. The zero value has no locked keys. Its methods may be called concurrently.
type Locks struct {
	mu sync.Mutex
	// held maps each locked key to the functions to call when it is unlocked.
	held map[string][]func()
}

// Try locks all the keys, and returns a function that unlocks them. If one of the keys is already
// locked, Try locks none and returns false. onRelease is then called when that key is released.
func (l *Locks) Try(onRelease func(), keys ...string) (release func(), ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()

	for _, key := range keys {
		if callbacks, held := l.held[key]; held {
			l.held[key] = append(callbacks, onRelease)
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
		for _, onRelease := range l.unlock(keys) {
			onRelease()
		}
	}, true
}

// unlock unlocks the keys. It returns their callbacks, so that the caller can run them without mu.
func (l *Locks) unlock(keys []string) (callbacks []func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, key := range keys {
		callbacks = append(callbacks, l.held[key]...)
		delete(l.held, key)
	}
	return callbacks
}
