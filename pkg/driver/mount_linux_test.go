package driver

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/await"
)

// mountedDirectory returns a directory of the host, and a path that sticks to it like a bind mount, which would need root.
func mountedDirectory(t *testing.T) (onHost, mounted string) {
	t.Helper()
	onHost = filepath.Dir(socketFile(t))
	dir, err := os.Open(onHost)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dir.Close() })
	return onHost, fmt.Sprint("/proc/self/fd/", dir.Fd())
}

func recreate(t *testing.T, dir string) {
	t.Helper()
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
}

func TestRemovedMountEndsTheWait(t *testing.T) {
	t.Parallel()
	onHost, mounted := mountedDirectory(t)
	server, ctx := newFake("d").listen(t, onHost+"/csi.sock"), quiet(t)
	ended := supervising(t, ctx, connect(t, ctx, Config{Address: mounted + "/csi.sock", Timeout: time.Minute}))
	server.Stop()
	recreate(t, onHost)
	atStart := within(t, "Connect", connecting(ctx, Config{Address: mounted + "/sub/csi.sock", Timeout: time.Minute}))
	for _, err := range []error{within(t, "Supervise", ended), atStart.err} {
		if err == nil || !strings.Contains(err.Error(), mounted+" was removed on the host") {
			t.Errorf("got %v, want an error that names the mount", err)
		}
	}
}

func TestRecreatedSubdirectoryAndLateSocketAreAwaited(t *testing.T) {
	t.Parallel()
	onHost, mounted := mountedDirectory(t)
	sub, address, ctx := onHost+"/sub", mounted+"/sub/csi.sock", quiet(t)
	recreate(t, sub)
	server := newFake("d").listen(t, sub+"/csi.sock")
	d := connect(t, ctx, Config{Address: address, Timeout: time.Minute})
	supervising(t, ctx, d)
	if err := os.RemoveAll(sub); err != nil {
		t.Fatal(err)
	}
	server.Stop()
	await.Until(t, "the socket was missed", func() bool { _, why := d.Away(); return why != nil })

	// The subdirectory can also disappear in the middle of a check.
	failed := make(chan error, 1)
	go func() {
		var err error
		for i := 0; i < 2000 && err == nil; i++ {
			err = checkMount(address)
		}
		failed <- err
	}()
	for recreate(t, sub); len(failed) == 0; {
		recreate(t, sub)
	}
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
	newFake("d").listen(t, sub+"/csi.sock")
	await.Until(t, "the driver is back", d.Ready)
}
