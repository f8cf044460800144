package provisioner

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// failClaimReads makes each GET of the claim "c" fail.
func (w *world) failClaimReads() {
	w.api.failing(func(verb, resource, name string) error {
		if verb == "get" && resource == "persistentvolumeclaims" && name == "c" {
			return errors.New("connection refused")
		}
		return nil
	})
}

// cloneWhileClaimReadsFail creates the clone "c" in a reused directory, and lets a minute pass in
// which that claim can't be read from the API server.
func (w *world) cloneWhileClaimReadsFail() {
	w.shareDirectory()
	w.origin("src")
	w.failClaimReads()
	w.clone("c", "src")
	w.pass(time.Minute)
}

// expectNoRecordAfterCatchingUp ends the lag of the caches, and checks that the claim "c" is left
// without a recorded operation.
func (w *world) expectNoRecordAfterCatchingUp() {
	w.Helper()
	w.api.lag(false)
	w.pass(backoff.DefaultMax) // An operation notices a deletion at its next retry.
	if w.leaseOf("c") != nil {
		w.Error("the operation has not ended, although the cache has caught up")
	}
}

func TestCloneIntoAReusedDirectoryIsNotRepeatedForAStaleClaim(t *testing.T) {
	t.Parallel()
	for name, unseenChange := range map[string]func(*world){
		"gone":        func(w *world) { w.remove(w.live("c")) },
		"terminating": func(w *world) { w.terminate("c") },
		"bound elsewhere": func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = "static" })
		},
		"replaced by a namesake": func(w *world) {
			w.remove(w.live("c"))
			w.put(fixture.Claim("c").UID("namesake").Obj())
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.shareDirectory()
				w.origin("src")
				w.driver.answers(always(away)...)
				w.clone("c", "src")
				w.pass(time.Minute)
				before := w.driver.at()

				w.api.lag(true)
				unseenChange(w)
				w.pass(10 * time.Minute)
				w.calls(before...)
				w.reports(provisioning.ReportShared, 1)

				w.expectNoRecordAfterCatchingUp()
				w.reports(provisioning.ReportShared, 1) // The update of the cache causes no second report.
			})
		})
	}
}

// Without a Lease, the next process knows nothing about the earlier calls.
func TestShutdownReportsAnUnrecordedCloneForAStaleClaim(t *testing.T) {
	t.Parallel()
	for name, beforeShutdown := range map[string]func(*world){
		"the shutdown sees the deletion": func(*world) {},
		"a retry saw it, and later reads fail": func(w *world) {
			w.pass(1100 * time.Millisecond)
			w.failClaimReads()
			w.pass(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withoutRecords, func(_ *testing.T, w *world) {
				w.shareDirectory()
				w.origin("src")
				w.driver.answers(always(away)...)
				w.clone("c", "src")
				w.pass(0)

				w.api.lag(true)
				w.remove(w.live("c"))
				beforeShutdown(w)
				w.term(drainTime)

				w.calls(0)
				w.reports(provisioning.ReportShared, 1)
			})
		})
	}
}

func TestFirstCloneIntoAReusedDirectoryIsNotSentForAStaleClaim(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.cloneWhileClaimReadsFail()

		w.api.lag(true)
		w.remove(w.live("c"))
		w.api.failing(nil)
		w.pass(10 * time.Minute)
		w.calls()

		w.expectNoRecordAfterCatchingUp()
		w.reports(provisioning.ReportShared, 0)
	})
}

func TestCloneIntoAReusedDirectoryWaitsUntilItsClaimCanBeRead(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.cloneWhileClaimReadsFail()

		w.calls()
		if len(w.events.having("Warning ProvisioningFailed", "read PVC default/c: connection refused")) == 0 {
			t.Errorf("no event says why the claim waits: %q", w.events.having())
		}

		w.api.failing(nil)
		w.pass(backoff.DefaultMax)
		if w.pv(pvOfC) == nil {
			t.Error("the claim has no PersistentVolume, although it can be read again")
		}
	})
}

// The operation is recorded again when it returns to a rejected PersistentVolume, but no call follows.
func TestReturnToARejectedPVIsNotTreatedAsAClone(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.origin("src")
		w.api.failing(refuseWrites("persistentvolumes"))
		w.clone("c", "src")
		w.pass(time.Minute)

		slowRefusal := exists
		slowRefusal.after = 5 * time.Second
		w.driver.answers(slowRefusal)
		w.recreateClass(mountedWith("nolock"))
		w.pass(2 * time.Second)
		w.remove(w.live("c"))
		w.pass(time.Minute)

		if len(w.events.having("the earlier PersistentVolume is retried")) == 0 {
			t.Fatalf("the operation has not returned to its PersistentVolume: %q", w.events.having())
		}
		if w.inLog("Not copying the data source") {
			t.Error("the log mentions a copy that was never planned")
		}
	})
}

// The deletion client is the default for a program that sets no BeforeSaveClient.
func TestClaimOfACloneIsReadOutsideTheMainRateLimit(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		deletionClient := w.restartWithDeletionClient()

		w.shareDirectory()
		w.origin("src")
		w.driver.answers(always(away)...)
		w.clone("c", "src")
		w.pass(0)

		w.calls(0)
		if got := deletionClient.Actions(); len(got) != 1 || !got[0].Matches("get", "persistentvolumeclaims") {
			t.Errorf("the deletion client has sent %v, want one read of the PVC", got)
		}
	})
}

func TestCallThatOverwritesNothingNeedsNoReadOfItsClaim(t *testing.T) {
	t.Parallel()
	for name, createClaim := range map[string]func(*world){
		"a copy into a new volume": func(w *world) {
			w.origin("src")
			w.clone("c", "src")
		},
		"a reused directory without a data source": func(w *world) {
			w.shareDirectory()
			w.claim("c")
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.failClaimReads()
				createClaim(w)
				w.pass(time.Minute)
				if calls := len(w.driver.createCalls()); calls != 1 {
					t.Errorf("%d calls of CreateVolume, want 1", calls)
				}
			})
		})
	}
}
