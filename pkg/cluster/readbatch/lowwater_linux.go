package readbatch

import (
	"net"
	"syscall"
)

// setLowWater sets how many bytes must have arrived before the kernel wakes the process (see
// SO_RCVLOWAT in socket(7)). It does nothing if c is closed or isn't a TCP connection.
func setLowWater(c net.Conn, bytes int) {
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return
	}
	if raw, err := tcp.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVLOWAT, bytes)
		})
	}
}
