//go:build !linux

package election

import "errors"

// acquireProcessLock returns an error: abstract unix sockets exist only on Linux.
func acquireProcessLock(string) (lock string, err error) {
	return "", errors.New("the process lock needs Linux")
}
