package e2e

import (
	"fmt"
	"net/http"
	"os/exec"
	"path"
	"regexp"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// asBeforeTheUpgrade stops the sidecar, and leaves the waiting volumes as the earlier release would have.
// Its plugin takes a shielded volume for that of another provisioner.
func (s *environment) asBeforeTheUpgrade(waiting ...userData) {
	s.t.Helper()
	s.killIdle()
	for _, data := range waiting {
		s.stripShield(data.pv.Name)
	}
}

func TestUpgradeKeepsReservationsAndReceipts(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	s, class, data := withDeletedClaim(t)
	admin, logs := s.Cluster.Kubeconfig(), s.createAndFill("logs", class)
	s.release(logs.pv)
	s.awaitPromise(logs.pv.Name, 24*time.Hour)
	s.asBeforeTheUpgrade(data, logs)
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

// After a reservation, only the receipt shows whether it came in time.
func TestReleasesReadEachOthersDoubts(t *testing.T) {
	t.Parallel()
	earlier, current := earlierRelease(t, lastRelease), sidecar.Binary(t)
	for name, binaries := range map[string][]string{"upgrade": {earlier, current}, "downgrade": {current, earlier}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDoubtedRescue(t)
			undelete := func(binary, want string) {
				t.Helper()
				out, _ := exec.CommandContext(t.Context(), binary, "undelete", "pv/"+d.data.pv.Name, "--kubeconfig="+d.kubeconfig).CombinedOutput()
				wantOutput(t, string(out), want)
			}
			repeated := saysSafe
			if binaries[0] == earlier {
				d.stripShield(d.data.pv.Name)
				repeated = saysCheck // Its receipt doesn't say whether there was proof.
			}
			undelete(binaries[0], saysSafe)
			undelete(binaries[1], repeated)

			d = newDoubtedRescue(t)
			d.removeDelay()
			for _, binary := range binaries {
				undelete(binary, mayBeGone)
			}
			d.setRetain()
			undelete(current, mayBeGone)
		})
	}
}

// Without the receipt, the earlier release would not know that the volume is back, and would reserve the leftover one.
func TestDowngradeReadsTheReceiptOfARestart(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	s, class, data := withDeletedClaim(t)
	admin, interim := s.Cluster.Kubeconfig(), s.createAndFill("data", class)
	wantSkipped := func() {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), earlier, "undelete", "--all", "-n", s.Namespace, "--kubeconfig="+admin).CombinedOutput()
		expect(t, err == nil, "exit code 0", err)
		wantOutput(t, string(out), "data: skipped")
	}
	cannotFinish := interceptAPI(t, admin, func(w http.ResponseWriter, r *http.Request) bool {
		restoresManagers := r.Method == http.MethodPatch && path.Base(r.URL.Path) == "data" && !r.URL.Query().Has("dryRun")
		if restoresManagers {
			http.Error(w, "not now", http.StatusForbidden)
		}
		return restoresManagers
	})
	s.wantAnswer(cannotFinish, "undelete data --restart", 1, "not now")
	s.wantBackIn("data", data)
	wantSkipped()
	s.wantAnswer(admin, "undelete data --restart", 0, "is Bound to its old volume")
	wantSkipped()
	s.wantIntact(interim)
}

func TestUpgradeFinishesTheRestartOfAnEarlierRelease(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	s, class, data := withDeletedClaim(t)
	admin, interim := s.Cluster.Kubeconfig(), s.createAndFill("data", class)
	s.asBeforeTheUpgrade(data)
	cannotCreate := interceptAPI(t, admin, func(w http.ResponseWriter, r *http.Request) bool {
		createsClaim := r.Method == http.MethodPost && !r.URL.Query().Has("dryRun")
		if createsClaim {
			http.Error(w, "not now", http.StatusForbidden)
		}
		return createsClaim
	})
	out, _ := exec.CommandContext(t.Context(), earlier, "undelete", "data", "--restart", "-n", s.Namespace, "--kubeconfig="+cannotCreate).CombinedOutput()
	wantOutput(t, string(out), "pvc/data deleted")
	s.wantAnswer(admin, "undelete data --restart", 0, "pvc/data created")
	s.wantBackIn("data", data)
	s.wantIntact(interim)
}

func TestUpgradeRepairsOnlyAPVThatIsNamed(t *testing.T) {
	t.Parallel()
	earlier := earlierRelease(t, lastRelease)
	// On the shared control plane, the volumes of other tests could appear in the output.
	s := &environment{t: t, World: sidecar.NewWorld(t, cluster.StartForTest(t, cluster.Options{}), memdriver.Config{Dir: t.TempDir()})}
	s.startInPod()
	d := s.deleteBoundPV("data", s.Class(t, fixture.Class("c")))
	readOnly := interceptAPI(t, d.Cluster.Kubeconfig(), func(_ http.ResponseWriter, r *http.Request) bool {
		expect(t, r.Method == http.MethodGet, "no write", r.Method, r.URL)
		return false
	})
	// A release may spell the same patch as JSON or as YAML. TestAdviceIsSafeToPaste checks its effect.
	patch := regexp.MustCompile(` -p \S*spec[^-]*Retain\S* `)
	undelete := func(binary, argument string) string {
		out, err := exec.CommandContext(t.Context(), binary, "undelete", argument, "-ojson", "-n", d.Namespace, "--kubeconfig="+readOnly).Output()
		return fmt.Sprintf("%s%v", patch.ReplaceAll(out, []byte(" -p RETAIN ")), err)
	}
	expectSameAnswers := func() {
		t.Helper()
		for _, argument := range []string{"--all", "data"} {
			got := undelete(sidecar.Binary(t), argument)
			wantOutput(t, got, "exit status 1")
			if diff := cmp.Diff(undelete(earlier, argument), got); diff != "" {
				t.Errorf("undelete %s (-earlier +now):\n%s", argument, diff)
			}
		}
	}

	expectSameAnswers()
	d.expectRepair(d.Cluster.Kubeconfig())
	expectSameAnswers()
}
