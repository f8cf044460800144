package election

import (
	"syscall"
	"testing"
	"time"
)

func TestKernelStart(t *testing.T) {
	t.Parallel()
	before := time.Now()
	var info syscall.Sysinfo_t
	if err := syscall.Sysinfo(&info); err != nil {
		t.Fatal(err)
	}
	got := newStandby(&Config{}, "lease").kernelStart()

	// The uptime is rounded up to a second.
	want := before.Add(-time.Duration(info.Uptime) * time.Second)
	if got.Sub(want).Abs() > 2*time.Second+time.Since(before) {
		t.Errorf("the kernel started at %s, want %s", got, want)
	}
}
