package election

import (
	"time"

	"golang.org/x/sys/unix"
)

// kernelStart returns when this kernel started, or the zero time if that is unknown. It doesn't read
// /proc/uptime, because lxcfs replaces that file with the age of the container.
func kernelStart() time.Time {
	var uptime unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &uptime); err != nil {
		return time.Time{}
	}
	return time.Now().Add(-time.Duration(uptime.Nano()))
}
