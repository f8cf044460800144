package deleted

import (
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func ofVcluster(w *world) {
	notCSI(w)
	w.pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{FlexVolume: &corev1.FlexPersistentVolumeSource{Driver: "fake"}}
}

// expectOnlyAdviceToCopy checks that nothing was written, and that the output of each command says to
// copy the files and promises nothing. name is that of the test case.
func expectOnlyAdviceToCopy(t *testing.T, name string, writes int, outputs map[string]string) {
	t.Helper()
	promise := regexp.MustCompile(`is safe|repaired|keeps (its|the) data|data stays|data back|never|kubectl`)
	if writes > 0 {
		t.Errorf("%s: %d writes", name, writes)
	}
	for command, output := range outputs {
		if text := oneLine(output); promise.MatchString(text) || !strings.Contains(text, "Copy the files") {
			t.Errorf("%s, %s: want only the advice to copy the files in:\n%s", name, command, output)
		}
	}
}

func TestNoCommandPromisesTheDataOfAStandIn(t *testing.T) {
	t.Parallel()
	for name, accident := range map[string]change{
		"the PVC is Terminating": heldByWeb,
		"the PV has Retain":      all(heldByWeb, retained),
		"the PV is deleted too":  bothDeleted,
		"the PVC is gone":        retained,
	} {
		s := simulate(t, accident, ofVcluster)
		outputs := map[string]string{"deleted": onScreen(s.world.list(""), true)}
		for _, command := range []string{"data", "data --reserve-now", "data --restart"} {
			_, outputs[command] = s.undelete(command)
		}

		expectOnlyAdviceToCopy(t, name, s.writes, outputs)
	}
}

func TestStandInIsRefusedOnlyOnceItsPVCIsDeleted(t *testing.T) {
	t.Parallel()
	simulate(t, onlyPVDeleted, ofVcluster).want(repair, "exit 0 bound+Retain", "is repaired")
	simulate(t, boundTo("data"), ofVcluster, heldClaim("wal"), pod("db", "data", "wal")).want("wal --restart", "exit 0 bound+Retain", "")
}

// syncedByVcluster makes every PV a copy of the host's, as with sync.toHost.persistentVolumes.
func syncedByVcluster(w *world) {
	for _, pv := range w.pvs {
		pv.Annotations["vcluster.loft.sh/host-pv"] = pv.Name
	}
}

func TestDeletedPVThatVclusterSyncsStaysUnchanged(t *testing.T) {
	t.Parallel()
	for name, accident := range map[string]change{
		"the PVC is healthy":     onlyPVDeleted,
		"the PV has Retain":      all(onlyPVDeleted, retained),
		"the PVC is Terminating": bothDeleted,
		"the PVC is gone":        forcedOut,
	} {
		s := simulate(t, accident, syncedByVcluster)
		outputs := map[string]string{"deleted": onScreen(s.world.list(""), true)}
		for _, command := range []string{"data", repair, "data --reserve-now", "data --restart"} {
			_, outputs[command] = s.undelete(command)
		}

		expectOnlyAdviceToCopy(t, name, s.writes, outputs)
	}
}

func TestPVThatVclusterSyncsIsRescuedWithoutARestart(t *testing.T) {
	t.Parallel()
	const cause = "no claimRef"
	restartAdvice := regexp.MustCompile(`--if-uid|--reserve-now|--as-claim|manually`)
	for name, tc := range map[string]struct {
		world        change
		want, saying string // These are about plain undelete.
	}{
		"the PVC is Terminating":    {heldByWeb, "exit 1 retained+Retain", cause},
		"its pod has no controller": {all(heldByWeb, bare), "exit 1 retained+Retain", cause},
		"the PVC is recreated":      {recreatedByWeb, "exit 0 reserved", cause},
		"the PVC is gone":           {retained, "exit 0 reserved", "Redeploy"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, tc.world, syncedByVcluster)
			s.want("data", tc.want, tc.saying)
			if _, output := s.undelete("data"); restartAdvice.MatchString(output) {
				t.Errorf("it advises a restart:\n%s", output)
			}

			s.want("data --restart", "exit 1 refused", cause)
			if len(s.deletions) > 0 {
				t.Errorf("it has deleted %v", s.deletions)
			}
		})
	}
}

func TestRefusedRestartStillRetainsAPVThatVclusterSyncs(t *testing.T) {
	t.Parallel()
	simulate(t, heldByWeb, syncedByVcluster).want("data --restart", "exit 1 refused+Retain", "without --restart")
}
