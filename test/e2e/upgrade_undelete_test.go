package e2e

import (
	"os/exec"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/fixture"
)

func TestUpgradeKeepsReservationsAndReceipts(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, beforeRescue)
	s, class, data := withDeletedClaim(t)
	admin, logs := s.Cluster.Kubeconfig(), s.createAndFill("logs", class)
	s.release(logs.pv)
	for _, args := range [][]string{{"undelete", "data"}, {"undelete", "logs", "--as-claim=look"}} {
		if out, err := exec.CommandContext(t.Context(), earlier, append(args, "-n", s.Namespace, "--kubeconfig="+admin)...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	s.wantBackIn("look", logs)
	s.wantAnswer(admin, "undelete logs --as-claim=look", 0, "bound to this PVC")
	s.removeClaims("look")
	s.wantAnswer(admin, "undelete data logs", 0, "Redeploy")
	for claim, files := range map[string]userData{"data": data, "logs": logs} {
		s.Claim(t, fixture.Claim(claim).Class(class))
		s.wantBackIn(claim, files)
	}
}
