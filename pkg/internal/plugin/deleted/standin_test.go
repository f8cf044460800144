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

func TestNoCommandPromisesTheDataOfAStandIn(t *testing.T) {
	t.Parallel()
	promise := regexp.MustCompile(`is safe|keeps (its|the) data|data stays|data back|never|kubectl`)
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

		if s.writes > 0 {
			t.Errorf("%s: %d writes", name, s.writes)
		}
		for command, output := range outputs {
			if text := oneLine(output); promise.MatchString(text) || !strings.Contains(text, "Copy the files") {
				t.Errorf("%s, %s: want only the advice to copy the files in:\n%s", name, command, output)
			}
		}
	}
}

func TestStandInIsRefusedOnlyOnceItsPVCIsDeleted(t *testing.T) {
	t.Parallel()
	simulate(t, onlyPVDeleted, ofVcluster).want(repair, "exit 0 bound+Retain", "is repaired")
	simulate(t, boundTo("data"), ofVcluster, heldClaim("wal"), pod("db", "data", "wal")).want("wal --restart", "exit 0 bound+Retain", "")
}
