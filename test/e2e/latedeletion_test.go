package e2e

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

const (
	// lateDelay is a delete delay after which the sidecar has to check that its caches are recent.
	lateDelay     = 10 * time.Second
	lateDelayFlag = "--delete-delay=10s"
	// checkOfTheCaches is part of each event about a wait for that check.
	checkOfTheCaches = "checked that its caches are recent"
	// waitsQuietlyFor is how long a deletion waits without an event.
	waitsQuietlyFor = 5 * time.Second
	// lateDeletionBound leaves room for a busy machine, but not for the minute after which a cache gets
	// a bookmark, or after which the sidecar stops waiting for the API server's watch cache.
	lateDeletionBound = 45 * time.Second
)

// startQuietCluster starts a control plane that no other test writes to.
func startQuietCluster(t *testing.T, apiServerArgs ...string) *cluster.Cluster {
	t.Helper()
	cluster.Long(t, "it starts a control plane, and waits for a timer")
	return cluster.StartForTest(t, cluster.Options{APIServerArgs: apiServerArgs})
}

// withFilesOn is withFiles for another control plane than the shared one.
func withFilesOn(t *testing.T, plane *cluster.Cluster) *environment {
	t.Helper()
	return &environment{t: t, World: sidecar.NewWorld(t, plane, memdriver.Config{Dir: t.TempDir()})}
}

// releaseForLateDeletion deletes the PVC of the data, and returns when lateDelay ends.
func (s *environment) releaseForLateDeletion(data userData) (due time.Time) {
	s.t.Helper()
	s.DeleteClaim(s.t, data.pv.Spec.ClaimRef.Name)
	return s.awaitPV(data.pv.Name, "is released", isReleased).Status.LastPhaseTransitionTime.Add(lateDelay)
}

// wantDeletedInTime waits until the volume and its PV are gone, and returns how long the deletion has waited.
func (s *environment) wantDeletedInTime(data userData, due time.Time) time.Duration {
	s.t.Helper()
	s.Empty(s.t)
	waited := s.deletesOf(data.pv)[0].Begin.Sub(due)
	s.t.Logf("The volume was deleted %.1f s after it was due.", waited.Seconds())
	if waited > lateDeletionBound {
		s.t.Errorf("the deletion has waited for %s, want at most %s", waited, lateDeletionBound)
	}
	return waited
}

// wantDeletedQuietly also checks that the wait has no event, unless a busy machine has made it a long one.
func (s *environment) wantDeletedQuietly(data userData, due time.Time) {
	s.t.Helper()
	waited := s.wantDeletedInTime(data, due)
	stopCleanly(s.t, s.sidecar) // This writes the remaining events.

	events := eventObjects(s.t, s.World, metav1.NamespaceDefault, data.pv.Name)
	for _, event := range events {
		isEarlyReport := waited < waitsQuietlyFor && strings.Contains(event.Message, checkOfTheCaches)
		if isEarlyReport || event.Type == corev1.EventTypeWarning {
			s.t.Errorf("after a wait of %s, the PV has the event %q", waited, event.Message)
		}
	}
}

// The version of a cache stays behind the API server's, because that counts the writes to all resources.
//
//nolint:tparallel // The cases share a control plane, which is quiet only if they take turns.
func TestLateDeletionInAQuietCluster(t *testing.T) {
	t.Parallel()
	plane := startQuietCluster(t)

	t.Run("a central sidecar", func(t *testing.T) {
		s := withFilesOn(t, plane)
		s.startInPod(lateDelayFlag)
		data := s.createAndFill("data", s.defaultClass())

		s.wantDeletedQuietly(data, s.releaseForLateDeletion(data))
	})

	// The last change to any PV is one that the node's watches never show.
	t.Run("a node with the label filter", func(t *testing.T) {
		s := withFilesOn(t, plane)
		s.createNode("a", segmentOf("a"))
		s.startOn("a", labelFilter, lateDelayFlag)
		data := s.fillOn("a", "data", s.defaultClass())

		due := s.releaseForLateDeletion(data)
		s.awaitVerdict(data.pv.Name, mentioning("Delete delay"))
		s.createPV(fixture.PV("hidden").Driver("other.example.com").Class("none").Obj())

		s.wantDeletedQuietly(data, due)
		s.wantSelector()
	})

	// A slow list suggests that the API server's watch cache lags. With etcd 3.4 or before Kubernetes
	// 1.31, the watch cache of a quiet resource never reaches the version of that list.
	t.Run("one slow response", func(t *testing.T) {
		s := withFilesOn(t, plane)
		var isNextSlow atomic.Bool
		s.Kubeconfig = interceptAPI(t, s.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
			if kindOfRequest(r) == listOfClaimsByName && isNextSlow.Swap(false) {
				holdUntil(r, time.Now().Add(3500*time.Millisecond))
			}
			return false
		})
		s.startInPod(lateDelayFlag)
		data := s.createAndFill("data", s.defaultClass())

		isNextSlow.Store(true)
		s.wantDeletedInTime(data, s.releaseForLateDeletion(data))
		expect(t, !isNextSlow.Load(), "a slow response")
	})
}

// Without a watch cache, no watch gets a bookmark.
func TestLateDeletionWithoutAWatchCache(t *testing.T) {
	t.Parallel()
	s := withFilesOn(t, startQuietCluster(t, "--watch-cache=false"))
	s.startInPod(lateDelayFlag)
	data := s.createAndFill("data", s.defaultClass())

	s.wantDeletedQuietly(data, s.releaseForLateDeletion(data))
}

func TestLateDeletionWhileEveryWatchBeginsLate(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "each watch is held up for twelve seconds")
	s := withFiles(t, memdriver.Habits{})
	var isLate atomic.Bool
	var lateWatches atomic.Int32
	s.Kubeconfig = interceptAPI(t, s.Kubeconfig, func(_ http.ResponseWriter, r *http.Request) bool {
		if isLate.Load() && r.URL.Query().Has("watch") {
			lateWatches.Add(1)
			holdUntil(r, time.Now().Add(12*time.Second))
		}
		return false
	})
	s.startInPod(lateDelayFlag)
	data := s.createAndFill("data", s.defaultClass())

	isLate.Store(true)
	s.wantDeletedInTime(data, s.releaseForLateDeletion(data))
	expect(t, lateWatches.Load() > 0, "a late watch")
}

// external-provisioner deletes volumes with these Roles, so the check of the caches must not prevent that.
func TestLateDeletionWithFewerRights(t *testing.T) {
	t.Parallel()
	for name, isMissing := range map[string]func(deploy.Right) bool{
		"without watch":       func(right deploy.Right) bool { return right.Verb == "watch" },
		"without attachments": func(right deploy.Right) bool { return right.Resource == "volumeattachments" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cluster.Long(t, "it waits for a delay")
			// The driver attaches nothing, so the permissions for VolumeAttachments are optional.
			s := withDriver(t, memdriver.Config{Dir: t.TempDir(), Capabilities: []memdriver.Capability{memdriver.CreateDelete}})
			// Without watches, a sidecar would see each of these steps only in its next list.
			s.startInPod()
			data := s.createAndFill("data", s.defaultClass())
			s.killIdle()
			granted, dropped := shippedRights(t, baseRights, "rbac-attachments.yaml").without(isMissing)
			expect(t, dropped > 0, "a missing right")
			s.Kubeconfig = createLimitedAccount(t, s.World, granted)

			due := s.releaseForLateDeletion(data)
			s.startInPod(lateDelayFlag)
			s.wantDeletedQuietly(data, due)
		})
	}
}
