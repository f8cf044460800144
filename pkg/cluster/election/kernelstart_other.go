//go:build !linux

package election

import "time"

// kernelStart returns the zero time, which means that the start of the kernel is unknown. No renewal
// comes before that time, so a Lease lasts for its whole duration even after a reboot.
func kernelStart() time.Time { return time.Time{} }
