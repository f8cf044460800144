//go:build !linux

package readbatch

import "net"

// setLowWater does nothing on this platform. On Linux, it keeps small packets from waking the
// process while a connection pauses its reads.
func setLowWater(net.Conn, int) {}
