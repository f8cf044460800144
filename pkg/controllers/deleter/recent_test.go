package deleter

import (
	"fmt"
	"io"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// These tests are about the check that the caches are recent, which precedes a late deletion.

const (
	waitsForCheck = "caches are recent"
	lateWatches   = "are late, because the API server is slow or a proxy"
	grantAdvice   = "grant the service account the verbs list and watch on"
)

// startAlmostDue starts with a volume whose delete delay ends after lead. It returns that end, counted
// like the times of the calls. No cache has the API server's latest version.
func (w *world) startAlmostDue(lead time.Duration) (delayEnds time.Duration) {
	delayEnds = w.startDelayed("pv")
	w.pass(time.Minute - lead - time.Second)
	w.add(fixture.Secret("default", "unrelated", nil))
	w.pass(time.Second)
	return delayEnds
}

// wantCause checks that an event has named the cause of the wait, or that there is none if cause is empty.
func (w *world) wantCause(cause string) {
	w.Helper()
	if waits := w.eventsWith("Normal VolumeDelete", waitsForCheck, cause); (len(waits) > 0) != (cause != "") {
		w.Errorf("the events are %q, want a wait with the cause %q", w.events, cause)
	}
}

// intercepted is a trouble that consists of interceptors which don't depend on the world or the time.
func intercepted(interceptors ...interceptor) func(*world) {
	return func(w *world) { w.link.interceptWith(chain(interceptors...)) }
}

// A PVC requests the volume ten seconds before the deletion is due, and the cache's watch misses it.
func TestRescueBesideATroubledAPIServerKeepsTheVolume(t *testing.T) {
	t.Parallel()
	const s = time.Second
	isProbe := (*linkRequest).isProbe
	slowNewList := func(w *world) interceptor {
		isList := func(r *linkRequest) bool { return r.IsStreamingList() || (r.Verb == "list" && !r.isVersionQuery()) }
		return chain(w.forgetsHistory(), only(isList, takes(50*s)))
	}
	for name, tc := range map[string]struct {
		trouble    func(w *world) interceptor
		plainLists bool
	}{
		"the API server is starting": {
			trouble: func(*world) interceptor { return until(30*s, refuseIf(isAny, forbidden)) },
		},
		"the API server starts between two short watches": {
			trouble: func(*world) interceptor { return between(10500*time.Millisecond, 30*s, refuseIf(isAny, forbidden)) },
		},
		"a streaming list is slow": {trouble: slowNewList},
		"a new list is slow":       {trouble: slowNewList, plainLists: true},
		"short watches are late": {
			trouble: func(*world) interceptor { return only(isProbe, holdsEvents(20*s)) },
		},
		"short watches are stuck for an hour": {
			trouble: func(*world) interceptor { return until(time.Hour, only(isProbe, holdsEvents(forever))) },
		},
		"short watches don't begin for ten minutes": {
			trouble: func(*world) interceptor { return until(10*time.Minute, only(isProbe, neverBegins)) },
		},
	} {
		t.Run(name, func(t *testing.T) {
			inLinkedWorld(t, func(w *world) {
				w.plainLists = tc.plainLists
				w.startAlmostDue(10 * s)
				w.link.killWatch(claims)
				w.add(copyOfClaim("pv"), fixture.Secret("default", "later", nil))
				w.link.interceptWith(tc.trouble(w))
				w.pass(65 * time.Minute)

				w.wantCalls(0)
				if len(w.eventsWith("PVC default/copy requests PersistentVolume pv")) == 0 {
					w.Errorf("the sidecar has never seen the PVC: %q", w.events)
				}
			})
		})
	}
}

// The goal of the first check is from before an outage, during which a PVC requests the volume.
func TestErrorWithinACheckStartsItOver(t *testing.T) {
	t.Parallel()
	const s = time.Second
	for name, trouble := range map[string]interceptor{
		"after a slow list":       only((*linkRequest).isVersionQuery, takes(3*s)),
		"after an unproven watch": only((*linkRequest).isProbe, neverBegins),
	} {
		t.Run(name, func(t *testing.T) {
			inLinkedWorld(t, func(w *world) {
				w.startAlmostDue(s)
				const outageBegins = 1500 * time.Millisecond
				outage := between(outageBegins, 20*s, refuseIf((*linkRequest).isVersionQuery, unavailable))
				w.link.interceptWith(chain(outage, until(outageBegins, trouble)))
				w.pass(10 * s)
				w.wantCalls(0)

				w.link.killWatch(claims)
				w.add(copyOfClaim("pv"))
				w.pass(10 * time.Minute)
				w.wantCalls(0)
			})
		})
	}
}

// Each trouble begins a second before the delay ends. The times count from that end.
func TestCheckOfTheCachesEnds(t *testing.T) {
	t.Parallel()
	const s, minute = time.Second, time.Minute
	isProbe, isVersionQuery := (*linkRequest).isProbe, (*linkRequest).isVersionQuery
	changeClaims := func(w *world) { w.add(fixture.Claim(fmt.Sprint("c", time.Now().Unix())).Obj()) }
	// Once etcd has compacted its history, the version of a quiet cache has expired.
	withoutWatchCache := func(proxy interceptor) func(*world) {
		return func(w *world) {
			w.link.interceptWith(chain(noWatchCache, proxy))
			time.AfterFunc(2*minute, w.link.api.ForgetWatchHistory)
		}
	}
	for name, tc := range map[string]struct {
		trouble          func(w *world)
		earliest, latest time.Duration
		// cause is part of the event. Without it, there must be no event about a wait.
		cause string
		// restarts counts the additional watches of the PVC cache.
		restarts int
	}{
		"nothing is wrong":        {trouble: func(*world) {}, earliest: s, latest: s},
		"there is no watch cache": {trouble: intercepted(noWatchCache), earliest: s, latest: s},
		"an old API server is quiet": {
			trouble:  intercepted(watchCacheAt(1)),
			earliest: s, latest: s,
		},

		// The caches' own watches.
		"the history is compacted": {
			trouble:  func(w *world) { w.link.interceptWith(w.forgetsHistory()) },
			earliest: s / 2, latest: 4 * s, restarts: 2,
		},
		"only the short watches reach an API server that has restarted": {
			// The cache's own watch gets its bookmark after a minute.
			trouble: func(w *world) {
				w.link.interceptWith(chain(only(isProbe, w.forgetsHistory()), only(isOwnWatch, changesQuery("timeoutSeconds", "60"))))
			},
			earliest: minute, latest: 63 * s, cause: "listing persistentvolumeclaims again", restarts: 2,
		},
		"a watch is dead": {
			trouble:  func(w *world) { w.link.killWatch(claims); changeClaims(w) },
			earliest: 5 * s, latest: 9 * s, cause: "watch of persistentvolumeclaims is behind", restarts: 1,
		},
		"a cache is always behind": {
			trouble: func(w *world) {
				w.link.delay(claims, 8*s)
				for i := range 60 {
					time.AfterFunc(time.Duration(i)*s, func() {
						w.check(w.client.Tracker().Add(fixture.Claim(fmt.Sprint("c", i)).Obj()))
					})
				}
			},
			earliest: 7 * s, latest: 15 * s, cause: "watch of persistentvolumeclaims is behind", restarts: 1,
		},
		"a watch is slower than a restart": {
			trouble:  func(w *world) { w.link.delay(claims, 40*s); changeClaims(w) },
			earliest: 40 * s, latest: 50 * s, cause: "watch of persistentvolumeclaims is behind", restarts: 1,
		},

		// Proxies.
		"every watch begins 12 s late": {
			trouble:  intercepted(only(isWatch, takes(12*s))),
			earliest: 13 * s, latest: 15 * s, cause: lateWatches,
		},
		"short watches are 20 s late": {
			trouble:  intercepted(only(isProbe, holdsEvents(20*s))),
			earliest: 42 * s, latest: 44 * s, cause: lateWatches,
		},
		"a proxy sends the headers with the first bytes": {
			trouble:  intercepted(only(isProbe, holdsHeaders)),
			earliest: 2 * s, latest: 4 * s,
		},
		"such a proxy is before an old and quiet API server": {
			trouble:  intercepted(watchCacheAt(1), noWatchCache, only(isProbe, holdsHeaders)),
			earliest: s, latest: 4 * s,
		},
		"such a proxy is before an API server without a watch cache": {
			trouble:  withoutWatchCache(only(isProbe, holdsHeaders)),
			earliest: 2*minute - s, latest: 2*minute + 10*s, cause: lateWatches, restarts: 2,
		},
		"a proxy removes the timeout": {
			trouble:  intercepted(removesTimeout, noWatchCache, watchCacheAt(1)),
			earliest: 90 * s, latest: 91 * s, cause: lateWatches,
		},
		"that proxy is before an API server without a watch cache": {
			trouble:  withoutWatchCache(removesTimeout),
			earliest: 3 * minute, latest: 3*minute + 10*s, cause: lateWatches, restarts: 2,
		},
		"one short watch gets no response": {
			trouble:  intercepted(only(first(isProbe), takes(forever))),
			earliest: 90 * s, latest: 95 * s, cause: lateWatches,
		},
		"all watches are stuck until a repair": {
			trouble: func(w *world) {
				w.link.delay(claims, forever)
				w.link.interceptWith(until(20*minute, only(isProbe, holdsEvents(forever))))
			},
			earliest: 20 * minute, latest: 22 * minute, cause: lateWatches,
		},

		// Errors.
		"the watch is forbidden": {trouble: intercepted(refuseIf(isProbe, forbidden))},
		"the list is forbidden until a repair": {
			trouble:  func(w *world) { w.link.interceptWith(until(2*minute, refuseIf(isVersionQuery, forbidden))) },
			earliest: 2*minute - s, latest: 2*minute + 3*s, cause: grantAdvice,
		},
		"the versions are opaque": {
			trouble: intercepted(only(isVersionQuery, func(*linkRequest) (*http.Response, error) {
				return respond(`{"metadata": {"resourceVersion": "opaque"}}`), nil
			})),
		},
		"the watch fails for a while": {
			trouble:  func(w *world) { w.link.interceptWith(until(41*s, refuseIf(isProbe, unavailable))) },
			earliest: 40 * s, latest: 44 * s, cause: "etcd is away",
		},
		"the watch ends at once for a while": {
			trouble: func(w *world) {
				w.link.interceptWith(until(41*s, only(isProbe, func(*linkRequest) (*http.Response, error) { return respond(""), nil })))
			},
			earliest: 40 * s, latest: 44 * s, cause: "has ended before its timeout",
		},
		"the watch gets no response for a while": {
			trouble: func(w *world) {
				w.link.interceptWith(until(41*s, only(isProbe, func(r *linkRequest) (*http.Response, error) {
					sleep(r.ctx, 2*s)
					return nil, io.EOF
				})))
			},
			earliest: 40 * s, latest: 46 * s, cause: lateWatches,
		},

		// Slow lists.
		"one response is slow, and the watch cache doesn't follow etcd": {
			trouble:  intercepted(watchCacheAt(1), only(first(isVersionQuery), takes(3500*time.Millisecond))),
			earliest: 4 * s, latest: 5 * s,
		},
		"every response takes 2.2 s": {
			trouble:  intercepted(takes(2200 * time.Millisecond)),
			earliest: 5 * s, latest: 6 * s, cause: "the API server is slow",
		},
		"every response takes 4 s": {
			trouble:  intercepted(takes(4 * s)),
			earliest: 13 * s, latest: 14 * s, cause: "the API server is slow",
		},
		"every response takes 4 s, and the watch cache doesn't follow etcd": {
			trouble:  intercepted(takes(4*s), watchCacheAt(1)),
			earliest: 69 * s, latest: 70 * s, cause: "the API server is slow",
		},
		"the API server's cache lags": {
			trouble:  func(w *world) { w.link.interceptWith(until(21*s, laggingServer())) },
			earliest: 20 * s, latest: 26 * s, cause: "its own cache",
		},
		"the API server's cache never arrives": {
			trouble:  intercepted(laggingServer()),
			earliest: 63 * s, latest: 66 * s, cause: "its own cache",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inLinkedWorld(t, func(w *world) {
				delayEnds := w.startAlmostDue(s)
				watchesBefore, _ := w.link.counts(claims)
				tc.trouble(w)
				w.pass(7 * s) // The event is due after five seconds, and the deletion polls once a second.
				w.wantCause(tc.cause)

				w.pass(tc.latest + 30*s)
				w.wantCallWithin(delayEnds, tc.earliest, tc.latest)
				w.wantCause(tc.cause)
				if watches, _ := w.link.counts(claims); watches-watchesBefore != tc.restarts {
					w.Errorf("%d more watches of PVCs, want %d", watches-watchesBefore, tc.restarts)
				}
			})
		})
	}
}

func TestCheckOfOptionalAttachmentsEndsWithoutTheirPermissions(t *testing.T) {
	t.Parallel()
	isOfAttachments := func(r *linkRequest) bool { return r.Resource.Resource == attachments }
	t.Run("they were never granted", func(t *testing.T) {
		inLinkedWorld(t, func(w *world) {
			w.link.interceptWith(refuseIf(isOfAttachments, forbidden))
			delayEnds := w.startAlmostDue(time.Second)
			w.pass(time.Minute)
			w.wantCallWithin(delayEnds, 0, time.Second)
			w.wantCause("")
		})
	})
	t.Run("only a streaming list was granted", func(t *testing.T) {
		inLinkedWorld(t, func(w *world) {
			const watchTime = 10 * time.Minute
			w.link.interceptWith(only(isOfAttachments, chain(
				refuseIf(func(r *linkRequest) bool { return r.Verb == "list" }, forbidden),
				only(isOwnWatch, changesQuery("timeoutSeconds", fmt.Sprint(watchTime.Seconds()))),
			)))
			w.startAlmostDue(time.Second)
			w.pass(7 * time.Second)
			w.wantCause(grantAdvice + " volumeattachments")
			w.pass(time.Hour)
			w.wantCallWithin(watchTime+time.Minute, -time.Second, 3*time.Second)
		})
	})
}

// The API server gives another error each time.
func TestWaitForACheckReportsFewCauses(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		w.startAlmostDue(time.Second)
		var failures atomic.Int64
		w.link.interceptWith(chain(until(2*time.Second, takes(10*time.Second)), func(r *linkRequest) (*http.Response, error) {
			return r.Refuse(apierrors.NewServiceUnavailable(fmt.Sprint("failure ", failures.Add(1)))), nil
		}))

		w.pass(7 * time.Second)
		w.wantEvents(1, waitsForCheck, "has not responded")
		w.pass(10 * time.Second)
		w.wantEvents(1, waitsForCheck, "failure")
		w.pass(4*time.Minute + 50*time.Second)
		w.wantEvents(1, waitsForCheck, "failure")
		w.pass(10 * time.Second)
		w.wantEvents(2, waitsForCheck, "failure")
		w.wantCalls(0)
	})
}

// The outage begins just after a check, so the attempt fails first, and its retry waits for the next check.
func TestFailedReadAlreadyNamesTheCauseOfTheWait(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		w.refuse("get", pvs, unavailable)
		w.startAlmostDue(time.Second)
		w.link.interceptWith(between(3*time.Second, forever, refuseIf(isAny, unavailable)))

		w.pass(4 * time.Minute)
		if len(w.eventsWith("VolumeFailedDelete", "etcd is away")) == 0 {
			w.Errorf("no event names the cause: %q", w.events)
		}
		w.wantCause("")
		w.pass(2 * time.Minute)
		w.wantCause("etcd is away")
	})
}

func TestWaitForACheckIsRepeatedBeforeItsEventExpires(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		w.startAlmostDue(time.Second)
		w.link.interceptWith(only(isClaimProbe, holdsEvents(forever)))
		w.link.delay(claims, forever)

		w.pass(30 * time.Minute)
		w.wantEvents(1, waitsForCheck)
		w.pass(time.Minute)
		w.wantEvents(2, waitsForCheck)
	})
}

func TestNodeBacksOffWhileItsChecksFail(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		w.nodeCaches = true
		w.startAlmostDue(time.Second)
		var requests atomic.Int64
		w.link.interceptWith(refuseIf(func(*linkRequest) bool { return requests.Add(1) > 0 }, unavailable))

		w.pass(time.Minute)
		requests.Store(0)
		w.pass(2 * time.Minute)
		if got := requests.Load(); got > 5*3 {
			w.Errorf("%d requests in two minutes, want one for each of three caches every 24 to 30 seconds", got)
		}
		w.link.interceptWith(nil)
		w.pass(40 * time.Second)
		w.wantCalls(1)

		// After that success, a failure causes only the first, short pause.
		w.link.interceptWith(refuseIf(first((*linkRequest).isVersionQuery), unavailable))
		w.add(releasedAgo(released("late"), time.Hour))
		w.pass(5 * time.Second)
		w.wantCalls(2)
	})
}

// The watches have ended, so the caches keep trying to list. client-go's backoff is random.
func TestNodeAsksAFailingServerOnceForEachList(t *testing.T) {
	inLinkedWorld(t, func(w *world) {
		w.nodeCaches = true
		w.add(fixture.Secret("default", "unrelated", nil)) // This gives the caches a version.
		w.start()
		var requests, repeats, lastAt atomic.Int64
		w.link.interceptWith(refuseIf(func(r *linkRequest) bool {
			if now := time.Now().UnixNano(); r.Resource.Resource == claims {
				requests.Add(1)
				if lastAt.Swap(now) == now {
					repeats.Add(1)
				}
			}
			return true
		}, unavailable))

		w.pass(20 * time.Minute)
		if requests.Load() == 0 || repeats.Load() > 0 {
			w.Errorf("%d of %d requests for PVCs have repeated the previous one at once", repeats.Load(), requests.Load())
		}

		w.link.interceptWith(nil)
		w.add(released("pv").Obj())
		w.pass(2 * time.Minute)
		w.wantCalls(1)
	})
}
