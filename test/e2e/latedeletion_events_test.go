package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/apiproxy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// Each waiting PV reports its cause, and each write of an event that fails adds to the server's load.
func TestOutageInAMassDeletionCausesFewEvents(t *testing.T) {
	t.Parallel()
	const volumes = 400
	s := withFilesOn(t, startQuietCluster(t))
	var last string
	for i := range volumes {
		last = s.createReleased(fmt.Sprint("data-", i), s.defaultClass(), "").Name
	}
	s.awaitPV(last, "is released", isReleased)

	// The outage begins with the first check of the caches, for which all deletions wait.
	server := newFailingServer(t)
	beginOutage := sync.OnceFunc(func() {
		server.takeRequests()
		server.failWith(http.StatusServiceUnavailable)
		server.cutWatches()
	})
	proxy := apiproxy.Start(t, s.Kubeconfig, apiproxy.Hooks{Serve: func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if kindOfRequest(r) == listOfClaimsByName {
			beginOutage()
		}
		server.serve(w, r, forward)
	}})
	// The sidecar has its default rate limits and backoff.
	s.sidecar = sidecar.Start(t, sidecar.Options{
		Socket:     s.Driver.Socket(),
		Kubeconfig: proxy,
		Args:       []string{"--leader-election-namespace=" + s.Namespace},
	})
	await.Until(t, "the outage has begun", func() bool { return server.status.Load() != 0 })

	time.Sleep(45 * time.Second)
	during := server.takeRequests()
	server.repair()
	repairedAt := time.Now()
	for deleted := 0; deleted < volumes; deleted = s.countDeletedHandles() {
		await.Until(t, "another volume is deleted", func() bool { return s.countDeletedHandles() > deleted })
	}
	s.Empty(t)
	t.Logf("All PVs were gone %.0f s after the outage.", time.Since(repairedAt).Seconds())

	s.sidecar.Terminate() // This writes the remaining events.
	s.sidecar.Exits(t, await.Patience)
	after := server.takeRequests()
	t.Logf("The sidecar has tried %d writes of events during the outage, and %d after it.", during.eventWrites(), after.eventWrites())
	if writes := during.eventWrites() + after.eventWrites(); writes >= 2*volumes {
		t.Errorf("%d writes of events for %d PVs, want fewer than two for each: %v", writes, volumes, s.countMessagesOfPVs())
	}
}

func (s *environment) countDeletedHandles() int {
	deleted := map[string]bool{}
	for _, call := range s.Driver.Calls("DeleteVolume") {
		deleted[call.Key] = true
	}
	return len(deleted)
}

// countMessagesOfPVs returns how many events have each message, apart from the name of their PV.
func (s *environment) countMessagesOfPVs() map[string]int {
	s.t.Helper()
	counts := map[string]int{}
	events := must[*corev1.EventList](s.t)(s.Client.CoreV1().Events(metav1.NamespaceDefault).List(s.t.Context(), metav1.ListOptions{}))
	for _, event := range events.Items {
		counts[strings.ReplaceAll(event.Message, event.InvolvedObject.Name, "PV")]++
	}
	return counts
}
