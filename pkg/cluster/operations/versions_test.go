package operations

import (
	"fmt"
	"sync/atomic"
	"testing"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// caches have a version that a test raises, and have the claim until the test says otherwise.
type caches struct {
	version   atomic.Int32
	lackClaim atomic.Bool
}

func (c *caches) configure(cfg *Config) {
	cfg.Versions = func(types.UID) (pvs, claims string) {
		pvs = fmt.Sprint(c.version.Load())
		if c.lackClaim.Load() {
			return pvs, ""
		}
		return pvs, pvs
	}
}

func (a *api) wantVersions(t *testing.T, pvs, claims string) {
	t.Helper()
	status, _ := readStatus(a.lease("csi-example-com-op-0"), "a")
	if want := (provisioning.Versions{PVs: pvs, Claims: claims}); status.Versions != want {
		t.Errorf("the record has %+v, want %+v", status.Versions, want)
	}
}

func TestVersionsFollowTheWritesAndCauseNone(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		var c caches
		c.version.Store(1)
		p := start(t, a, "me", c.configure)
		p.begin("a")
		c.version.Store(2)
		p.Rewrite(t.Context(), operation("a"))
		pass(renewEvery / 2)
		a.wantVersions(t, "1", "1")

		pass(renewEvery)
		a.wantVersions(t, "2", "2")

		c.version.Store(3)
		c.lackClaim.Store(true)
		pass(renewEvery)
		a.wantVersions(t, "3", "2")

		// The PersistentVolume may be gone again at the next version.
		p.VolumeSaved("pvc-a")
		c.version.Store(4)
		pass(renewEvery)
		a.wantVersions(t, "3", "2")
	})
}

func TestRecoveredRecordKeepsItsVersionsUntilItsNextCall(t *testing.T) {
	withAPI(t, func(t *testing.T, a *api) {
		var c caches
		c.version.Store(1)
		first := start(t, a, "first", c.configure)
		first.begin("a")
		first.stop()

		c.version.Store(2)
		second := start(t, a, "second", c.configure)
		if got := second.adopted().Takeover.Versions; got.PVs != "1" {
			t.Errorf("recovered with %+v", got)
		}
		pass(2 * renewEvery)
		a.wantHolder(t, "csi-example-com-op-0", "second")
		a.wantVersions(t, "1", "1")

		second.Rewrite(t.Context(), operation("a"))
		pass(renewEvery)
		a.wantVersions(t, "2", "2")
	})
}
