//go:build !linux

package election

import "errors"

// acquireProcessLock always fails, because the lock is an abstract Unix socket, which exists only
// on Linux. Without the lock, a restarted process can't prove that its predecessor is dead.
func acquireProcessLock(string) (lock string, err error) {
	return "", errors.New("the process lock needs Linux")
}
