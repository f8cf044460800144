//go:build !linux

package readbatch

import "net"

func setLowWater(net.Conn, int) {}
