//go:build !linux

package election

import "errors"

// acquireProcessLock always fails, because the lock is an abstract Unix socket, which exists only
// on Linux. A restarted process then waits for the Leases of its predecessor to expire.
func acquireProcessLock(string) (lock string, err error) {
	return "", errors.New("the process lock needs Linux")
}
