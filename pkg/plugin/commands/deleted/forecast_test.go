package deleted

import (
	"iter"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

func TestForecastForAShieldedVolume(t *testing.T) {
	t.Parallel()
	const never = "^external-provisioner never deletes .*"
	hasShield := onVolume(wellknown.AnnProvisionedBy, wellknown.ShieldPrefix+driverName)
	rival := func(w *world) { w.sidecar = driver{}; w.sidecar.serving.HasRival = true }
	for name, tc := range map[string]struct {
		world           change
		erasedIn, cause string
	}{
		"in its delay":     {original, "held", never + "has ended, at 2030-01-03T11:00:00Z; the command explain pv/v "},
		"after its delay":  {all(original, phase(corev1.VolumeReleased, 25*time.Hour)), "held", never + "at once"},
		"an invalid delay": {all(original, onClass(wellknown.AnnDeleteDelay, "7")), "held", never + "once that delay has ended;"},
		"deleted":          {all(original, pvDeleted), "held", never + "stays Terminating"},
		"deleted, Retain":  {all(original, pvDeleted, retained), "held", never + "is Retain"},
		"Retain":           {all(original, retained), "never", "Retain"},
		"reserved":         {all(original, reservedFor("data")), "never", "next PVC"},
		"marked":           {all(original, onVolume(wellknown.AnnDeletionBegun, "gone")), "now", "may have been asked"},
		"bound again":      {all(original, boundTo("data"), deleting("data")), "held", "left behind"},
		"csi-provisioner":  {all(), "23h", "kept until"},
		"a rival":          {rival, "23h", "^the volume is kept until"},
		"no Lease":         {unseenSidecar, "23h", "^the volume is kept until"},
	} {
		report := newWorld(hasShield, tc.world).list("")
		if got := report.Volumes[0]; got.erasedIn != tc.erasedIn || !regexp.MustCompile(tc.cause).MatchString(got.Cause) {
			t.Errorf("%s: got %q and %q, want %q and %q", name, got.erasedIn, got.Cause, tc.erasedIn, tc.cause)
		}

		page := query.OneLine(onScreen(report, false))
		untrue := regexp.MustCompile("ignores? delete delays|before its pods stop").FindString(page)
		if report.Volumes[0].state == "Released" && tc.erasedIn != "now" && untrue != "" {
			t.Errorf("%s: it says %q in: %s", name, untrue, page)
		}
	}
}

func TestListSearchesInsideAVolumeOnce(t *testing.T) {
	t.Parallel()
	for name, state := range map[string]change{"released": all(), "terminating": all(boundTo("data"), deleting("data"))} {
		w := newWorld(state)
		objects, searches := &w.drivers[driverName].objects, 0
		inside := objects.Inside
		objects.Inside = func(v provisioning.BackingVolume) iter.Seq[provisioning.BackingVolume] {
			searches++
			return inside(v)
		}
		if w.list(""); searches != 1 {
			t.Errorf("%s: %d searches", name, searches)
		}
	}
}
