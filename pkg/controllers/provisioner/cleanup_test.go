package provisioner

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestUnusableVolumeThatMayHoldDataIsKept(t *testing.T) {
	t.Parallel()
	const toFit, toRemove = "recreate the PVC", "remove the volume"
	for name, tc := range map[string]struct {
		flags   func(*setup)
		class   *fixture.ClassBuilder
		report  provisioning.ReportReason
		reports int
		advice  []string
	}{
		"a truncated name":      {withTemplate, plainClass(), provisioning.ReportShared, 0, []string{"--volume-name-template"}},
		"Retain":                {nil, plainClass().Policy(corev1.PersistentVolumeReclaimRetain), provisioning.ReportKept, 1, []string{toFit}},
		"named by a parameter":  {nil, pathClass(), provisioning.ReportShared, 1, []string{toFit, toRemove}},
		"a reused directory":    {nil, plainClass().Parameters(teamDirectory), provisioning.ReportShared, 1, []string{toFit, toRemove}},
		"a reused access point": {nil, plainClass().Parameter("reuseAccessPoint", "true"), provisioning.ReportShared, 1, []string{toFit, toRemove}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, tc.flags, func(_ *testing.T, w *world) {
				w.put(tc.class.Obj())
				w.driver.answers(tooSmall(olderPath))
				w.claim("c")
				w.pass(4 * time.Minute)

				w.calls(0)
				w.deletes(0, false)
				w.reports(tc.report, tc.reports)
				w.wantTold(1, append(tc.advice, "retries will be delayed", olderPath)...)

				// The administrator has removed the volume, so the next response fits.
				w.pass(5 * time.Minute)
				w.wantTold(1, "ProvisioningSucceeded")
			})
		})
	}
}

func TestRejectedVolumeOfAFirstCallIsKept(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		class       *fixture.ClassBuilder
		response    answer
		hasNeighbor bool
		reports     int
	}{
		"named by a parameter":  {pathClass(), olderVolume, false, 1},
		"a reused access point": {plainClass().Parameter("reuseAccessPoint", "true"), answer{}, false, 1},
		"a reused directory":    {plainClass().Parameters(teamDirectory), inTeamDirectory(pvOfC, 0), false, 1},
		"the directory of a PV": {plainClass().Parameters(teamDirectory), inTeamDirectory(pvOfC, 0), true, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				if tc.hasNeighbor {
					w.neighbour(corev1.VolumeBound)
				}
				w.api.failing(refuseWrites("persistentvolumes"))
				w.put(tc.class.Obj())
				w.driver.answers(tc.response)
				w.claim("c")
				w.pass(time.Minute)
				w.remove(w.live("c"))
				w.pass(10 * time.Minute)

				w.deletes(0, false)
				w.reports(provisioning.ReportShared, tc.reports)
				if w.leaseOf("c") != nil {
					t.Error("the operation has not ended")
				}
			})
		})
	}
}

func TestClaimThatIsRecreatedLargerWaitsOnlyForTheOldPV(t *testing.T) {
	t.Parallel()
	slow := tooSmall(olderPath)
	slow.after = 5 * time.Second
	for name, tc := range map[string]struct {
		class         *fixture.ClassBuilder
		first, second answer
	}{
		"the PV goes after the call":  {pathClass(), olderVolume, tooSmall(olderPath)},
		"the PV goes during the call": {pathClass(), olderVolume, slow},
		"the PV has the directory":    {plainClass().Parameters(teamDirectory), inTeamDirectory("old", 0), tooSmall("nas#export#team#new")},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.put(tc.class.Obj())
				w.driver.answers(tc.first, tc.second)
				w.claim("old")
				w.pass(time.Minute)
				w.bind("old")
				w.remove(w.live("old"))
				w.claim("c")
				w.pass(500 * time.Millisecond)

				w.phase("pvc-uid-of-old", corev1.VolumeReleased)
				w.pass(tc.second.after + time.Second)
				if w.pv(pvOfC) == nil {
					t.Errorf("the new claim has no PersistentVolume after calls at %v", w.driver.at())
				}
				w.reports(provisioning.ReportShared, 0)
				w.wantTold(0, "remove the volume")
			})
		})
	}
}

func TestLogSaysWhoseVolumeItWas(t *testing.T) {
	t.Parallel()
	for line, tc := range map[string]struct {
		class    *fixture.ClassBuilder
		rejected bool
	}{
		"Saved PersistentVolume":       {plainClass(), false},
		"Cannot save PersistentVolume": {plainClass(), true},
		"Deleted a volume":             {plainClass(), true},
		"Keeping a volume":             {pathClass(), true},
		"Look for a volume":            {pathClass(), true},
	} {
		t.Run(line, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				if tc.rejected {
					w.api.failing(refuseWrites("persistentvolumes"))
				}
				w.put(tc.class.Obj())
				w.driver.answers(olderVolume)
				w.claim("c")
				w.pass(time.Minute)
				w.remove(w.live("c"))
				w.pass(10 * time.Minute)

				complete := w.linesInLog(line, `PVC="default/c"`, `PV="`+pvOfC+`"`, `volumeHandle="`+olderPath+`"`)
				if all := w.linesInLog(line); complete == 0 || complete != all {
					t.Errorf("%d of %d lines name the PVC, the PV and the handle", complete, all)
				}
			})
		})
	}
}

func TestLaggingWatchDoesNotEraseAnOlderVolume(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.failFirstCall(pathClass(), olderVolume)
		w.api.lag(true)
		w.remove(w.live("c"))
		w.pass(time.Minute)
		w.api.lag(false)
		w.expectOlderVolumeKept()
	})
}
