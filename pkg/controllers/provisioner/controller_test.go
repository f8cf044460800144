package provisioner

import (
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func TestNewReportsMissingFields(t *testing.T) {
	t.Parallel()
	if _, err := New(Config{}); err == nil {
		t.Error("an empty Config was accepted")
	}
}

func TestTerminatingClaimIsNotProvisioned(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.put(fixture.Claim("c").UID("uid-of-c").Class("fast").For(driverName).Terminating().Finalizer("example.com/held").Obj())
		w.pass(time.Minute)
		w.calls([]int(nil)...)
	})
}

func TestDeprecatedParameterIsLogged(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.put(fixture.Class("current").UID("class-2").Provisioner(driverName).Parameter(wellknown.ParamFSType, "xfs").Obj())
		w.put(fixture.Class("foreign").UID("class-3").Provisioner("other").Parameter("fstype", "xfs").Obj())
		w.put(fixture.Class("old").UID("class-4").Provisioner(driverName).Parameter("FSType", "xfs").Obj())
		w.pass(time.Second)
		if n := w.linesInLog("deprecated parameter"); n != 1 || !w.inLog("deprecated parameter", `class="old"`, wellknown.ParamFSType) {
			t.Errorf("%d lines, want one about class old", n)
		}
	})
}
