package e2e

import (
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

func TestIdleSidecarStops(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	process := sidecar.Start(t, w.Options())
	process.MustBeReady(t)
	stopCleanly(t, process)
}

// A stop waits for the call in flight and saves its PersistentVolume, so that the volume does not leak.
func TestStopWaitsForCallInFlight(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	rule, release := memdriver.Block("CreateVolume")
	w.Driver.Add(rule)
	process := sidecar.Start(t, w.Options("--timeout=1m"))
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	if _, err := w.Driver.WaitStarted(t.Context(), "CreateVolume", 1); err != nil {
		t.Fatal(err)
	}
	process.Terminate()
	process.Says(t, "Stopping", shortTimeout)
	w.Claim(t, fixture.Claim("too-late").Class(w.Class(t, fixture.Class("d"))))
	release()
	if code := process.Exits(t, shortTimeout); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	pvs, err := w.PVs(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	volumes := w.Driver.Volumes()
	if len(pvs) != 1 || len(volumes) != 1 || volumes[0].Name != pvs[0] {
		t.Errorf("PVs %v and volumes %v, want one of each of one name", pvs, volumes)
	}
	for _, call := range w.Driver.Calls("CreateVolume") {
		if call.Code != codes.OK {
			t.Errorf("call %v, want OK", call)
		}
	}
}

// The sidecar survives a restart of the driver and continues afterwards.
func TestDriverRestart(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	class := w.Class(t, fixture.Class("c"))
	process := sidecar.Start(t, w.Options())
	w.Claim(t, fixture.Claim("before").Class(class))
	w.Bound(t, "before")
	w.Driver.Stop()
	w.Claim(t, fixture.Claim("meanwhile").Class(class))
	w.DeleteClaim(t, "before")
	if err := w.Driver.Start(); err != nil {
		t.Fatal(err)
	}
	w.Bound(t, "meanwhile")
	if err := w.Driver.WaitVolumes(t.Context(), 1); err != nil {
		t.Error(err)
	}
	if !process.Running() {
		t.Error("the sidecar ended during the driver's restart")
	}
}

func TestDriverRestartEndsTheBackoff(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	sidecar.Start(t, w.Options("--retry-interval-start=1h", "--retry-interval-max=1h"))
	repair := w.Driver.Add(memdriver.Fail("CreateVolume", codes.InvalidArgument, 0))
	w.Claim(t, fixture.Claim("data").Class(w.Class(t, fixture.Class("c"))))
	w.Event(t, "data", "ProvisioningFailed")
	repair()
	if err := w.Driver.Restart(); err != nil {
		t.Fatal(err)
	}
	w.Bound(t, "data")
}

func TestDriverWithAnotherNameEndsTheProcess(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	process := sidecar.Start(t, w.Options())
	process.MustBeReady(t)
	w.Driver.Change(func(cfg *memdriver.Config) { cfg.Name = "other.csi.example.com" })
	if err := w.Driver.Restart(); err != nil {
		t.Fatal(err)
	}
	if code := process.Exits(t, shortTimeout); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	process.Says(t, "other.csi.example.com", shortTimeout)
}
