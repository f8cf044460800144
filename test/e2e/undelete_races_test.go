package e2e

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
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
	await.Eventually(s.t, "DeleteVolume is called", func(context.Context) (bool, error) { return len(s.deletesOf(pv)) > 0, nil })
}

// delayRace is a run of undelete for a volume whose delete delay is about to end.
type delayRace struct {
	pv     *corev1.PersistentVolume
	result undeleteResult
}

// run runs undelete, and holds up its write until wait returns.
func (r *delayRace) run(s *environment, wait func()) {
	answer, code := ask[undeleteAnswer](s.t, s.beforePatch(wait), "undelete", "pv/"+r.pv.Name)
	r.result = answer.Results[0]
	expect(s.t, r.result.Success == (code == 0), "exit code 0 only for a success", code, answer)
}

// afterRelease returns a function that waits until the volume has been released for that long.
func (r *delayRace) afterRelease(d time.Duration) func() {
	return func() { time.Sleep(time.Until(r.pv.Status.LastPhaseTransitionTime.Add(d))) }
}

// The writes of fifty commands are held up, and arrive around the end of their volume's delay. Both sides must win.
func TestUndeleteAgainstTheEndOfTheDelay(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "fifty delete delays")
	const rounds, atOnce, delay = 5, 10, 4 * time.Second
	for name, marks := range map[string]bool{"with marks": true, "without marks": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, class := withSidecarThatMarks(t, marks, delay)
			var races []*delayRace
			release := func(class string) *delayRace {
				r := &delayRace{pv: s.releaseNew(fmt.Sprint("data-", len(races)), class)}
				races = append(races, r)
				return r
			}
			var running sync.WaitGroup
			for i := range rounds * atOnce {
				r, offset := release(class), time.Duration(i-rounds*atOnce/2)*8*time.Millisecond
				running.Go(func() { r.run(s, r.afterRelease(delay+offset)) })
				if (i+1)%atOnce == 0 {
					running.Wait()
				}
			}
			// On a slow machine all of these may come too late. The write then gets a growing head start.
			succeeded := func(r *delayRace) bool { return r.result.Success }
			lastClass := class
			for lead := 2 * delay; !slices.ContainsFunc(races, succeeded); lead *= 2 {
				if lead > await.Patience/2 {
					t.Fatalf("undelete has never succeeded, even with %s left; the last result is %+v", lead/2, races[len(races)-1].result)
				}
				lastClass = s.Class(t, fixture.Class(fmt.Sprint("lead-", lead)).Annotation(wellknown.AnnDeleteDelay, lead.String()))
				release(lastClass).run(s, func() {})
			}
			loser := release(class)
			loser.run(s, func() { s.awaitDeleteCallFor(loser.pv) })
			s.awaitDeleteCallFor(s.releaseNew("last", lastClass)) // All other delays have ended by then.

			var saved, erased int
			for _, r := range races {
				if len(s.deletesOf(r.pv)) > 0 {
					erased++
					_, code := ask[undeleteAnswer](t, s.Cluster.Kubeconfig(), "undelete", "pv/"+r.pv.Name)
					expect(t, !r.result.Success && code == 1, "no success after DeleteVolume, nor of a repeat", r.pv.Name, r.result, code)
				} else if r.result.Success {
					saved++
				}
			}
			t.Logf("Of %d volumes, %d were saved and %d got DeleteVolume.", len(races), saved, erased)
			expect(t, saved > 0 && erased > 0, "both outcomes", saved, erased)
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
	s, _, data := withDeletedClaim(t)
	s.killIdle()
	s.stripShield(data.pv.Name)
	ahead := interceptAPI(t, s.Cluster.Kubeconfig(), func(w http.ResponseWriter, _ *http.Request) bool {
		w.Header().Set("Date", time.Now().Add(48*time.Hour).UTC().Format(http.TimeFormat))
		return false
	})
	s.wantAnswer(ahead, "deleted -o wide", 0, " due ")
	s.wantAnswer(ahead, "undelete data", 1, "reserved, but the data may be gone: its delete delay ended")
}

// deleteUnderPod creates a claim and a pod of the same name, and deletes the claim. stop removes the pod.
func (s *environment) deleteUnderPod(name, class string) (pv *corev1.PersistentVolume, stop func()) {
	s.t.Helper()
	s.Claim(s.t, fixture.Claim(name).Class(class))
	_, pv = s.Bound(s.t, name)
	s.createPodFor(name)
	s.DeleteClaim(s.t, name)
	return pv, func() {
		if err := s.Client.CoreV1().Pods(s.Namespace).Delete(s.t.Context(), name, metav1.DeleteOptions{}); err != nil {
			s.t.Error(err)
		}
	}
}

// The pod ends while the write of Retain is under way, in a class without a delay. The first write surely wins, the last
// surely loses, and the others arrive in between.
func TestUndeleteAgainstTheEndOfThePod(t *testing.T) {
	t.Parallel()
	cluster.Long(t, "thirty races")
	const races = 30
	s, class := withSidecarThatMarks(t, true, 0)
	pvs, outputs := make([]*corev1.PersistentVolume, races+2), make([]string, races+2)
	for i := range pvs {
		name := fmt.Sprint("data-", i)
		pv, stop := s.deleteUnderPod(name, class)
		pvs[i], stop = pv, sync.OnceFunc(stop)
		kubeconfig := s.beforePatch(func() {
			switch i {
			case 0:
			case len(pvs) - 1:
				stop()
				s.awaitDeleteCallFor(pv)
			default:
				stop()
				time.Sleep(time.Duration(i*i) * 100 * time.Microsecond)
			}
		})
		_, outputs[i], _ = runCommand(t, sidecar.Options{Kubeconfig: kubeconfig}, "undelete", name, "-n", s.Namespace)
		stop()
		s.awaitPV(pv.Name, "is not bound", func(pv *corev1.PersistentVolume) bool { return pv.Status.Phase != corev1.VolumeBound })
	}
	s.awaitDeleteCallFor(s.releaseNew("last", class))
	var safe, erased int
	for i, pv := range pvs {
		if strings.Contains(outputs[i], "is safe") {
			safe++
		}
		if len(s.deletesOf(pv)) > 0 {
			erased++
			code, again := s.admin("undelete", "pv/"+pv.Name)
			expect(t, !strings.Contains(outputs[i]+again, "is safe") && code == 1, "no promise for a volume that got DeleteVolume", outputs[i], again)
		}
	}
	t.Logf("Of %d volumes, %d were called safe and %d got DeleteVolume.", len(pvs), safe, erased)
	expect(t, safe > 0 && erased > 0, "both outcomes", safe, erased)
}
