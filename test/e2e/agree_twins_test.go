package e2e

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// These tests stand beside TestCommandsAgree. A volume waits for another one of its directory, which must page nobody.

func TestCommandsAgreeThatAVolumeWaitsToBeArchived(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	habits := inAttributes
	habits.ArchiveParameter = "onDelete"
	s := withFiles(t, habits)
	s.startLeader(controllerPod)
	archiving := s.createAndFill("archiving", s.Class(t, subDirClass("fixed").Parameter("onDelete", "archive"))).pv
	twin := s.createAndFill("erasing", s.Class(t, fixture.Class("d").Parameters(subDirClass("fixed").Obj().Parameters)))
	s.release(archiving)
	s.wantWaitWithoutAlarm(archiving, twin)
	s.DeleteClaim(t, "erasing")
	s.Empty(t)
}

func TestCommandsAgreeThatAVolumeWaitsForADoubtfulTwin(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "many commands")
	s := withFiles(t, inClassOnly)
	s.startLeader(controllerPod, "--delete-delay=24h")
	class := s.Class(t, accessPointClass())
	old := s.releaseNew("data", class)
	s.awaitPromise(old.Name, 24*time.Hour)
	twin := s.createAndFill("data", class)
	s.wantStillWaiting(old)
	s.setDeleteDelay(class, "1s")
	s.wantWaitWithoutAlarm(old, twin)
	s.DeleteClaim(t, "data")
	s.Empty(t)
}

// wantWaitWithoutAlarm waits until the sidecar holds the volume for its twin, and checks that status, explain and the
// metrics all take that for a wait.
func (s *environment) wantWaitWithoutAlarm(pv *corev1.PersistentVolume, twin userData) {
	t := s.t
	t.Helper()
	s.awaitVerdict(pv.Name, mentioning(twin.pv.Name))
	s.passBy() // The sidecar has judged the volume again by then, or had the time to.
	object := "pv/" + pv.Name

	status, code := ask[diagnosedStatus](t, s.Cluster.Kubeconfig(), "status", "-n", s.Namespace)
	driver := status.driver(s.Driver.Name())
	cause := driver.causeOf(object)
	expect(t, code == 0 && driver.Deletions.Stuck == 0 && !cause.Stuck, "exit code 0 and no stuck deletion", code, status)
	expect(t, strings.Contains(cause.Cause, twin.pv.Name), "status to name the twin", driver)

	explained, _ := ask[explainedObject](t, s.Cluster.Kubeconfig(), "explain", object, "--wait=2m")
	expect(t, strings.Contains(explained.Summary, " is waiting: ") && explained.StatusCause == cause.Cause,
		"explain to say that the volume waits, for the cause that status gives", explained, cause)

	// The passer-by shows that the page has the metrics of deletions.
	page := s.awaitSample("# TYPE controller_persistentvolume_delete_total counter")
	for line := range strings.Lines(page) {
		countsFailures := strings.HasPrefix(line, "controller_persistentvolume_delete_failing") ||
			strings.HasPrefix(line, "controller_persistentvolume_delete_failed_total")
		expect(t, !countsFailures || strings.HasSuffix(line, " 0\n"), "no failure in the metrics", line)
	}
	s.wantStillWaiting(pv)
	s.wantIntact(twin)
}
