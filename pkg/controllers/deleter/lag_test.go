package deleter

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

var claimResource = corev1.SchemeGroupVersion.WithResource(claims)

// startInUse starts with pv, which is Released as given, Bound to its PVC.
func (w *world) startInUse(pv *corev1.PersistentVolume) {
	pv = pv.DeepCopy()
	pv.Status.Phase = corev1.VolumeBound
	w.add(pv, fixture.Claim(pv.Name).UID("claim-"+pv.Name).For(driverName).Bound(pv.Name).Obj())
	w.start()
	w.pass(time.Minute)
}

// deleteClaim deletes the PVC and releases its PV, as Kubernetes does. Times count from now on.
func (w *world) deleteClaim(name string) {
	w.began = time.Now()
	w.check(w.client.Tracker().Delete(claimResource, "default", name))
	pv := w.pv(name)
	pv.Status.Phase = corev1.VolumeReleased
	w.update(pv)
}

func copyOfClaim(pvName string) *corev1.PersistentVolumeClaim {
	return fixture.Claim("copy").UID("copy").Volume(pvName).Obj()
}

// startDelayed starts with volumes whose delete delay ends after a minute. It returns that end,
// counted like the times of the calls.
func (w *world) startDelayed(names ...string) (delayEnds time.Duration) {
	end := time.Now().Add(time.Minute)
	for _, name := range names {
		w.add(releasedAgo(released(name).Annotation(wellknown.AnnDeleteDelay, "1m"), 0))
	}
	w.start()
	return end.Sub(w.began)
}

// wantCallWithin checks that the only call has come in that span after from.
func (w *world) wantCallWithin(from, earliest, latest time.Duration) {
	w.Helper()
	calls := w.driverCalls()
	if len(calls) != 1 || calls[0].at < from+earliest || calls[0].at > from+latest {
		w.Errorf("DeleteVolume calls %v, want one between %s and %s", calls, from+earliest, from+latest)
	}
}

func (w *world) waitsFor(v provisioning.BackingVolume) string {
	deleting, _ := w.controller.deletions.Await(types.UID("new-"+v.Claim.Name), v, nil, func(types.UID) {})
	return deleting
}

func TestCopyOfAClaimBehindALaggingWatchKeepsTheVolume(t *testing.T) {
	t.Parallel()
	for _, lag := range []time.Duration{300 * time.Millisecond, 3 * time.Second, time.Minute, forever} {
		t.Run(fmt.Sprint(lag), func(t *testing.T) {
			inLinkedWorld(t, func(w *world) {
				w.startInUse(released("pv").Obj())
				if lag == forever {
					w.link.killWatch(claims)
				} else {
					w.link.delay(claims, lag)
				}
				w.add(copyOfClaim("pv"))
				w.deleteClaim("pv")
				w.pass(10 * time.Minute)
				w.wantCalls(0)
				w.wantEvents(1, "PVC default/copy requests PersistentVolume pv")
			})
		})
	}
}

func TestWaitForTheCachedClaimEnds(t *testing.T) {
	t.Parallel()
	t.Run("a short lag costs no request", func(t *testing.T) {
		inLinkedWorld(t, func(w *world) {
			w.startInUse(released("pv").Obj())
			w.link.delay(claims, 300*time.Millisecond)
			w.deleteClaim("pv")
			w.pass(time.Minute)
			w.wantCallWithin(300*time.Millisecond, 0, 0)
			w.wantRequests(1, "get", claims)
			w.wantEvents(0)
			if _, checks := w.link.counts(claims); checks != 0 {
				w.Errorf("%d checks of the caches", checks)
			}
		})
	})
	t.Run("a dead watch is restarted", func(t *testing.T) {
		inLinkedWorld(t, func(w *world) {
			w.startInUse(released("pv").Obj())
			w.link.killWatch(claims)
			w.deleteClaim("pv")
			w.pass(time.Minute)
			w.wantCallWithin(0, 5*time.Second, 12*time.Second)
			w.wantRequests(2, "get", claims)
			w.wantEvents(1, "Normal VolumeDelete", "watch of PVCs")
		})
	})
	t.Run("not because the check is forbidden", func(t *testing.T) {
		inLinkedWorld(t, func(w *world) {
			w.startInUse(released("pv").Obj())
			w.link.delay(claims, time.Minute)
			w.link.interceptWith(refuseIf((*linkRequest).isProbe, forbidden))
			w.deleteClaim("pv")
			w.pass(2 * time.Minute)
			w.wantCallWithin(time.Minute, 0, 0)
		})
	})
	t.Run("a claim that is bound to another volume holds nothing", func(t *testing.T) {
		inLinkedWorld(t, func(w *world) {
			claim := fixture.Claim("c").UID("c").For(driverName).Bound("other").Obj()
			w.add(claim, released("pvc-c").BoundTo(claim).Obj())
			w.start()
			w.wantCallWithin(0, 0, 0)
		})
	})
}

func TestRecreatedClaimWaitsWhileTheWatchHoldsTheDeletion(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		pv := inDirectory(released("pv"))
		w.startInUse(pv)
		recreated := w.controller.reader.VolumeOf(pv)
		recreated.Handle, recreated.PV = "", nil
		neighbour := recreated
		neighbour.Claim.Name = "neighbour"

		// The watch delivers the recreated PVC with the deletion, and the check that follows never ends.
		w.link.delay(claims, 10*time.Minute)
		w.link.interceptWith(refuseIf(func(r *linkRequest) bool { return r.isVersionQuery() }, unavailable))
		w.deleteClaim("pv")
		w.pass(10*time.Minute + time.Second)
		if w.waitsFor(recreated) != "pv" {
			w.Error("the recreated PVC gets the old files")
		}
		if w.waitsFor(neighbour) != "" {
			w.Error("a PVC with another name waits")
		}
		if w.pass(3 * time.Minute); w.waitsFor(recreated) != "" {
			w.Error("the recreated PVC waits for more than three minutes")
		}
		w.wantCalls(0)
	})
}

func TestClaimDoesNotWaitForARepeatThatAWatchHoldsBack(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		const timeout = 10 * time.Second
		w.script([]reply{{timeout, codes.DeadlineExceeded}})
		w.add(inDirectory(released("pv")))
		w.start()
		w.link.interceptWith(refuseIf((*linkRequest).isVersionQuery, unavailable))
		requested := w.controller.reader.VolumeOf(inDirectory(released("new")))
		if w.pass(timeout + 3*time.Minute - time.Second); w.waitsFor(requested) != "pv" {
			w.Error("the PVC doesn't wait until the call has settled")
		}
		if w.pass(2 * time.Second); w.waitsFor(requested) != "" {
			w.Error("the PVC waits for the repeat")
		}
		w.wantCalls(1)
		w.wantGauges(0, 1)
	})
}

func TestLateDeletionSeesWhatALaggingWatchHides(t *testing.T) {
	t.Parallel()
	for resource, reason := range map[string]runtime.Object{
		claims:      copyOfClaim("pv"),
		pvs:         fixture.PV("static").Driver(driverName).Handle("handle-pv").Policy(retain).Obj(),
		attachments: fixture.Attachment("second", driverName, "pv", "node"),
	} {
		for how, hide := range map[string]func(*link){
			"dead": func(l *link) { l.killWatch(resource) },
			"slow": func(l *link) { l.delay(resource, 20*time.Second) },
		} {
			t.Run(fmt.Sprintf("a %s watch of %s", how, resource), func(t *testing.T) {
				inLinkedWorld(t, func(w *world) {
					// The second call comes after a backoff of 30 seconds.
					w.configure = func(s *kit.Setup) { s.RetryStart = 30 * time.Second }
					w.script([]reply{{0, codes.Internal}})
					w.add(released("pv").Obj())
					w.start()
					w.pass(20 * time.Second)
					hide(w.link)
					w.add(reason)
					w.pass(10 * time.Minute)
					w.wantCalls(1)
				})
			})
		}
	}
}

func TestOneCheckServesABacklog(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		const volumes, callTime = 200, time.Second
		var names []string
		for i := range volumes {
			names = append(names, fmt.Sprint("pv-", i))
		}
		w.answer = func(string) error { time.Sleep(callTime); return nil }
		w.startDelayed(names...)
		if _, checks := w.link.counts(claims); checks != 0 {
			w.Errorf("%d checks of the caches during the delay", checks)
		}

		// Ten workers need 20 seconds, and wait only for the first check.
		w.pass(time.Minute + time.Second + volumes/10*callTime)
		w.wantCalls(volumes)
		w.pass(time.Minute)
		if _, checks := w.link.counts(claims); checks > 7 { // One check begins every three seconds.
			w.Errorf("%d checks of the caches", checks)
		}
	})
}

// The volumes begin to wait during an outage. The last one gets a worker much later.
func TestCheckFromBeforeAStayInTheQueueDoesNotCount(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		var names []string
		for i := range 11 {
			names = append(names, fmt.Sprint("pv-", i))
		}
		w.answer = func(string) error { time.Sleep(time.Minute); return nil }
		w.startDelayed(names...)
		w.link.interceptWith(until(62*time.Second, refuseIf((*linkRequest).isVersionQuery, unavailable)))
		w.pass(90 * time.Second)
		w.wantCalls(10)

		last := slices.IndexFunc(names, func(name string) bool { return !slices.Contains(w.called(), "handle-"+name) })
		w.link.killWatch(claims)
		w.add(copyOfClaim(names[last]))
		w.pass(10 * time.Minute)
		w.wantCalls(10)
	})
}

// The cache of a node may drop a Bound PVC that the node hasn't provisioned, so it can't see that go.
func TestNodeChecksItsCachesForAVolumeThatItHasNotProvisioned(t *testing.T) {
	t.Parallel()
	for name, isImported := range map[string]bool{"imported": true, "provisioned": false} {
		t.Run(name, func(t *testing.T) {
			inLinkedWorld(t, func(w *world) {
				w.configure = func(s *kit.Setup) { s.Node = &kit.Node{Name: "here"} }
				w.add(fixture.Secret("default", "unrelated", nil))
				w.start()
				w.link.delay(claims, 3*time.Second)
				pv := released("pvc-1").BoundTo(fixture.Claim("data").UID("1").Obj()).Obj()
				if !isImported {
					pv.Spec.CSI.VolumeAttributes = map[string]string{wellknown.AttributeIdentity: "1-2-" + driverName + "-here"}
					w.add(pv)
					w.wantCallWithin(0, 0, 0)
					return
				}
				w.add(copyOfClaim(pv.Name), pv)
				w.pass(time.Minute)
				w.wantCalls(0)
			})
		})
	}
}

// The attempt begins right after the release, and the watch of attachments dies while it hangs.
func TestSlowAttemptStartsOverOnce(t *testing.T) {
	t.Parallel()
	for name, isAttached := range map[string]bool{"attached": true, "unused": false} {
		t.Run(name, func(t *testing.T) {
			inLinkedWorld(t, func(w *world) {
				const readTime = 20 * time.Second
				w.configure = func(s *kit.Setup) { s.DeletionClient = slowReads(w.link, readTime) }
				w.add(released("pv").Obj())
				w.start()
				w.link.killWatch(attachments)
				if isAttached {
					w.add(fixture.Attachment("a", driverName, "pv", "node"))
				}
				w.pass(10 * time.Minute)
				if isAttached {
					w.wantCalls(0)
				} else {
					w.wantCallWithin(2*readTime, 0, 2*time.Second)
				}
			})
		})
	}
}

// slowReads returns another client of the same API server, whose requests take that long.
//
//nolint:nilnil // The link serves a request that gets neither.
func slowReads(l *link, d time.Duration) kubernetes.Interface {
	slow := &link{api: l.api, intercept: func(r *linkRequest) (*http.Response, error) {
		sleep(r.ctx, d)
		return nil, nil
	}}
	return slow.client()
}
