package e2e

import (
	"net/http"
	"sync/atomic"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// stallClaimWatches makes the sidecar's long watches of PVCs stall while the result is true. With
// onlyOpenOnes, a watch that begins meanwhile works. Commands still reach the API server directly.
func (s *environment) stallClaimWatches(onlyOpenOnes bool, start func()) *atomic.Bool {
	var stalled atomic.Bool
	direct := s.Kubeconfig
	s.Kubeconfig = apiproxy.Start(s.t, direct, apiproxy.Hooks{Response: func(response *http.Response) error {
		r := response.Request
		isLongWatch := r.URL.Path == allPVCsPath && len(r.URL.Query().Get("timeoutSeconds")) > 1
		if isLongWatch && (!onlyOpenOnes || !stalled.Load()) {
			response.Body = stalledBody{ReadCloser: response.Body, request: r, stalled: &stalled}
		}
		return nil
	}})
	start()
	s.Kubeconfig = direct
	return &stalled
}

// One Helm upgrade can create a copy of a PVC, and delete the original.
func TestCopyOfAClaimKeepsItsVolumeWhileTheWatchLags(t *testing.T) {
	t.Parallel()
	s := withFiles(t, memdriver.Habits{})
	stalled := s.stallClaimWatches(false /* onlyOpenOnes */, func() { s.startInPod() })
	class := s.defaultClass()
	data := s.createAndFill("data", class)

	stalled.Store(true)
	s.Claim(t, fixture.Claim("copy").Class(class).Volume(data.pv.Name))
	s.DeleteClaim(t, "data")
	s.awaitVerdict(data.pv.Name, mentioning("watch of PVCs"))
	s.wantIntact(data)

	stalled.Store(false)
	s.awaitVerdict(data.pv.Name, mentioning("/copy requests"))
	s.wantKept(data)
}

func TestExplainQuotesTheWaitForALaggingWatch(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "the event comes after five seconds")
	s := withFiles(t, memdriver.Habits{})
	stalled := s.stallClaimWatches(false /* onlyOpenOnes */, func() { s.startLeader("first") })
	data := s.createAndFill("data", s.defaultClass())

	stalled.Store(true)
	s.DeleteClaim(t, "data")
	s.awaitVerdict(data.pv.Name, mentioning("watch of PVCs"))
	s.wantAnswer(s.Cluster.Kubeconfig(), "explain pv/"+data.pv.Name, 0, "watch of PVCs shows that the volume's PVC is gone")

	stalled.Store(false)
	s.Empty(t)
}

func TestDeadWatchIsRestartedBeforeALateDeletion(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "a watch has to stand still for five seconds")
	s := withFiles(t, memdriver.Habits{})
	stalled := s.stallClaimWatches(true /* onlyOpenOnes */, func() { s.startInPod("--delete-delay=10s") })
	class := s.defaultClass()
	wanted := s.createAndFill("wanted", class)
	unwanted := s.createAndFill("unwanted", class)
	s.release(wanted.pv)
	s.release(unwanted.pv)
	// The sidecar has served a later PVC, so its cache has seen both deletions.
	later := s.createAndFill("later", class)

	stalled.Store(true)
	s.Claim(t, fixture.Claim("rescue").Class(class).Volume(wanted.pv.Name))
	s.awaitVerdict(wanted.pv.Name, mentioning("/rescue requests"))
	s.awaitOnlyPVs(wanted, later)
	s.wantVolumeCount(2)
}

// Without a watch cache, a quiet resource gets no bookmarks, so etcd compacts the version of its cache.
func TestLateDeletionAfterEtcdHasCompactedTheCachedVersions(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "it starts a control plane, and waits for a delay")
	plane := cluster.StartForTest(t, cluster.Options{APIServerArgs: []string{"--watch-cache=false", "--etcd-compaction-interval=1s"}})
	s := &environment{t: t, World: sidecar.NewWorld(t, plane, memdriver.Config{})}
	s.startInPod("--delete-delay=10s")
	s.releaseNew("data", s.defaultClass())
	s.Empty(t)
	s.waitForLog("Restarting a watch that may be stuck")
}
