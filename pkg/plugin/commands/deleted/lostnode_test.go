package deleted

import (
	"regexp"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
)

// onLostNode makes the volume that was added last local to a node that doesn't exist.
func onLostNode(w *world) {
	w.nodes = undo.Among(nil)
	w.pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
		MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"retired"}}},
	}}}}
}

func expectLoss(t *testing.T, output string) {
	t.Helper()
	output = oneLine(output)
	if !strings.Contains(output, "local to node retired, which no longer exists") {
		t.Errorf("the output does not name the node: %s", output)
	}
	if trap := regexp.MustCompile(`is safe|--restart|data back|in a pod`).FindString(output); trap != "" {
		t.Errorf("the output says %q: %s", trap, output)
	}
}

func TestUndeleteOnALostNode(t *testing.T) {
	t.Parallel()
	recovered := all(second, boundTo("data"), pod("db", "data"))
	for name, tc := range map[string]struct {
		world               change
		command, want, says string
		writes              int
	}{
		"recovered elsewhere": {recovered, "data", "exit 1 refused", "if the node returns", 0},
		"a restart":           {recovered, "pv/v --restart", "exit 1 refused", "if the node returns", 0},
		"all PVCs":            {recovered, "--all", "exit 1 refused", "if the node returns", 0},
		"not redeployed yet":  {all(), "data", "exit 1 refused", "patch pv v", 0},
		"retained":            {retained, "data", "exit 1 refused", "if the node returns", 0},
		"already reserved":    {reservedFor("data"), "data", "exit 1 refused", "--as-claim data-old", 0},
		"Terminating":         {all(boundTo("data"), deleting("data"), pod("db", "data")), "data", "exit 1 refused+Retain", "if the node returns", 1},
		"under another name":  {recovered, "data --as-claim=saved", "exit 1 bound", "may be gone", 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := simulate(t, onLostNode, tc.world)
			report, output := s.undelete(tc.command)

			expectLoss(t, output)
			if !strings.Contains(oneLine(output), tc.says) {
				t.Errorf("the output lacks %q: %s", tc.says, output)
			}
			if got := outcomes(report); got != tc.want {
				t.Errorf("got %s, want %s", got, tc.want)
			}
			if s.writes != tc.writes {
				t.Errorf("got %d writes, want %d", s.writes, tc.writes)
			}
		})
	}
}

func TestDeletedOnALostNode(t *testing.T) {
	t.Parallel()
	expectLoss(t, onScreen(newWorld(onLostNode).list(""), false))
}

func TestUnreadableNodesAreNotLost(t *testing.T) {
	t.Parallel()
	s := simulate(t, onLostNode, deny("list", "nodes"))
	seen, err := read(t.Context(), &connection{Interface: s.server, clock: alwaysNoon{}}, s.world.callerOptions, "team")
	s.check(err)
	_, err = seen.decide(s.world.request)
	s.check(err)
}
