package deleted

import (
	"os"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestEntries(t *testing.T) {
	t.Parallel()
	const waiting = "v 2030-01-03T11:00:00Z "
	rebinding := onClass(wellknown.AnnRebind, "true")
	young, overdue := inNamespace(namespaceFacts{created: noon}), phase(corev1.VolumeReleased, 25*time.Hour)
	sameHandle := func(w *world) { w.pv.Spec.CSI.VolumeHandle = w.pvs[0].Spec.CSI.VolumeHandle }
	for name, tc := range map[string]struct {
		changes []change
		want    string // volume, deletion and rebinds of each row
	}{
		"bound":                   {[]change{boundTo("data")}, ""},
		"waiting":                 {nil, waiting + no},
		"rebinding":               {[]change{rebinding}, waiting + yes},
		"the phase lags":          {[]change{rebinding, phase(corev1.VolumeBound, 100*time.Hour)}, "v 2030-01-03T12:00:00Z yes"},
		"a young namespace":       {[]change{rebinding, young}, waiting + no},
		"a trusted name":          {[]change{onClass(wellknown.AnnRebind, "always"), young}, waiting + yes},
		"an unreadable namespace": {[]change{rebinding, inNamespace(namespaceFacts{err: os.ErrPermission})}, waiting + unknown},
		"opted out":               {[]change{rebinding, onVolume(wellknown.AnnRebind, "false")}, waiting + no},
		"back on an empty volume": {[]change{rebinding, second, boundTo("data")}, waiting + no},
		"two":                     {[]change{rebinding, second, phase(corev1.VolumeReleased, 2*time.Hour)}, "w 2030-01-03T10:00:00Z no; " + waiting + no},
		"retained":                {[]change{retained, second}, "w 2030-01-03T11:00:00Z no; v never (retained) no"},
		"reserved":                {[]change{rebinding, second, reservedFor("data")}, waiting + "no; w never (reserved) yes"},
		"overdue":                 {[]change{rebinding, overdue}, "v due no"},
		"held by a claim":         {[]change{overdue, withClaim(fixture.Claim("copy").Volume("v"))}, "v held no"},
		"held by a twin's delay":  {[]change{overdue, second, sameHandle}, waiting + "no; w 2030-01-03T11:00:00Z no"},
		"marked":                  {[]change{rebinding, onVolume(wellknown.AnnDeletionBegun, "gone")}, "v begun no"},
		"external-provisioner":    {[]change{rebinding, original}, "v due no"},
		"an unknown program":      {[]change{rebinding, unseenSidecar}, waiting + unknown},
		"an unknown flag":         {[]change{rebinding, noDelay, unseenSidecar}, "v unknown unknown"},
		"no time of release":      {[]change{noReleaseTime}, "v unknown no"},
	} {
		w := newWorld(tc.changes...)
		var rows []string
		for _, e := range w.entries(w.findVolumes((*volume).lacksClaim)) {
			rows = append(rows, e.Volume+" "+e.deletionCell()+" "+e.Rebinds)
		}
		if got := strings.Join(rows, "; "); got != tc.want {
			t.Errorf("%s: got %q, want %q", name, got, tc.want)
		}
	}
}
