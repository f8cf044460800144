package e2e

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/cluster"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/fixture"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/sidecar"
)

// withSidecarThatMarks starts a sidecar with or without the right to mark a PersistentVolume before DeleteVolume. The
// driver fails these calls, so that the PersistentVolume stays for undelete to find.
func withSidecarThatMarks(t *testing.T, marks bool, delay time.Duration) (s *environment, class string) {
	t.Helper()
	r, _ := shippedRights(t, baseRights).without(func(r deploy.Right) bool {
		return !marks && r.Resource == "persistentvolumes" && (r.Verb == "patch" || r.Verb == "update")
	})
	s = newEnvironment(t, feature{}, r)
	s.Driver.Add(memdriver.Rule{Method: "DeleteVolume", Code: codes.Internal})
	return s, s.Class(t, fixture.Class("c").Annotation(wellknown.AnnDeleteDelay, delay.String()))
}

func (s *environment) awaitDeleteCallFor(pv *corev1.PersistentVolume) {
	s.t.Helper()
	sidecar.Eventually(s.t, "DeleteVolume is called", func(context.Context) (bool, error) { return len(s.deletesOf(pv)) > 0, nil })
}

// The writes of fifty commands are held up, and arrive around the end of their volume's delay.
func TestUndeleteAgainstTheEndOfTheDelay(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "fifty delete delays")
	const rounds, atOnce, delay = 5, 10, 4 * time.Second
	for name, marks := range map[string]bool{"with marks": true, "without marks": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, class := withSidecarThatMarks(t, marks, delay)
			pvs, results := make([]*corev1.PersistentVolume, rounds*atOnce), make([]undeleteResult, rounds*atOnce)
			var running sync.WaitGroup
			for i := range pvs {
				pvs[i] = s.releaseNew(fmt.Sprint("data-", i), class)
				offset := time.Duration(i-len(pvs)/2) * 8 * time.Millisecond
				arrival := pvs[i].Status.LastPhaseTransitionTime.Add(delay + offset)
				kubeconfig := s.beforePatch(func() { time.Sleep(time.Until(arrival)) })
				running.Go(func() {
					answer, code := ask[undeleteAnswer](t, kubeconfig, "undelete", "pv/"+pvs[i].Name)
					results[i] = answer.Results[0]
					expect(t, results[i].Success == (code == 0), "exit code 0 only for a success", code, answer)
				})
				if (i+1)%atOnce == 0 {
					running.Wait()
				}
			}
			s.awaitDeleteCallFor(s.releaseNew("last", class)) // All other delays have ended by then.
			counts := map[string]int{}
			for i, pv := range pvs {
				called := len(s.deletesOf(pv)) > 0
				counts[fmt.Sprintf("(%s, success %t, DeleteVolume %t)", results[i].Outcome, results[i].Success, called)]++
				if called {
					_, code := ask[undeleteAnswer](t, s.Cluster.Kubeconfig(), "undelete", "pv/"+pv.Name)
					expect(t, !results[i].Success && code == 1, "no success after DeleteVolume, nor of a repeat", pv.Name, results[i], code)
				}
			}
			t.Log(counts)
		})
	}
}

func TestUndeleteWhileTheDelayIsCutShort(t *testing.T) {
	t.Parallel()
	for want, marks := range map[string]bool{"its deletion has begun": true, "reserved, but the data may be gone": false} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			s, class := withSidecarThatMarks(t, marks, 24*time.Hour)
			pv := s.releaseNew("data", class)
			kubeconfig := s.beforePatch(func() {
				s.setDeleteDelay(class, "0")
				s.awaitDeleteCallFor(pv)
			})
			s.wantAnswer(kubeconfig, "undelete data", 1, want)
			s.wantAnswer(kubeconfig, "undelete data", 1, want)
		})
	}
}

// The workstation's clock is two days behind that of the API server, by which the delay has ended.
func TestUndeleteGoesByTheClockOfTheCluster(t *testing.T) {
	t.Parallel()
	s, _, _ := withDeletedClaim(t)
	ahead := interceptAPI(t, s.Cluster.Kubeconfig(), func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Date", time.Now().Add(48*time.Hour).UTC().Format(http.TimeFormat))
		return false
	})
	s.wantAnswer(ahead, "deleted", 0, " due ")
	s.wantAnswer(ahead, "undelete data", 1, "reserved, but the data may be gone its delete delay ended")
}
