package provisioner

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// This file has the tests for many claims that fail at once.

// manyClaims creates the claims c0, c1 and so on. The instance restarts first, without its log.
func (w *world) manyClaims(n int) (claims []*corev1.PersistentVolumeClaim) {
	w.silent = true
	w.restart()
	for i := range n {
		claims = append(claims, w.claim(fmt.Sprint("c", i)))
	}
	return claims
}

func TestYoungOrphansDoNotEndForTheirNumber(t *testing.T) {
	inWorld(t, withoutRecords, func(t *testing.T, w *world) {
		w.driver.answers(always(answer{code: codes.Aborted, made: true})...)
		claims := w.manyClaims(claimstate.ManyOrphans + 100)
		w.pass(0)
		for _, claim := range claims {
			w.remove(claim)
		}
		w.pass(2 * time.Second)

		w.driver.answers()
		w.pass(time.Minute)
		for _, claim := range claims {
			if name := "pvc-" + string(claim.UID); w.pv(name) == nil {
				t.Fatalf("volume %s has no PersistentVolume", name)
			}
		}
	})
}

// countedLookups counts how often a claim is looked up in the cache.
type countedLookups struct {
	Informers
	n atomic.Int64
}

func (c *countedLookups) ClaimByUID(uid types.UID) *corev1.PersistentVolumeClaim {
	c.n.Add(1)
	return c.Informers.ClaimByUID(uid)
}

func TestAttemptDoesNotLookAtOtherClaimsOfItsDirectory(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.driver.answers(always(aborted)...)
		w.claim("first")
		w.pass(0)
		lookups := &countedLookups{Informers: w.c.informers}
		w.c.informers = lookups
		costOf := func(name string) int64 {
			lookups.n.Store(0)
			w.claim(name)
			w.pass(0)
			return lookups.n.Load()
		}

		besideOne := costOf("second")
		for i := range 100 {
			costOf(fmt.Sprint("c", i))
		}
		if besideMany := costOf("last"); besideMany > 2*besideOne {
			t.Errorf("a claim costs %d lookups beside one open operation, and %d beside 100", besideOne, besideMany)
		}
	})
}

func TestPausedClaimsShareTheirReads(t *testing.T) {
	t.Parallel()
	const paused = 50
	withAttributes := func(cfg *setup) { cfg.VACEnabled = func() bool { return true } }
	for resource, object := range map[string]func(value string) metav1.Object{
		"secrets":                 func(value string) metav1.Object { return fixture.Secret("default", "s", map[string]string{"k": value}) },
		"volumeattributesclasses": func(value string) metav1.Object { return vac("gold", map[string]string{"k": value}) },
	} {
		t.Run(resource, func(t *testing.T) {
			inWorld(t, withAttributes, func(t *testing.T, w *world) {
				if resource == "secrets" {
					w.put(plainClass().UID("class-1").
						Parameter("csi.storage.k8s.io/provisioner-secret-name", "s").
						Parameter("csi.storage.k8s.io/provisioner-secret-namespace", "default").Obj())
				}
				w.put(object("old"))
				w.driver.answers(always(answer{code: codes.InvalidArgument})...)
				for i := range paused {
					claim := fixture.Claim(fmt.Sprint("c", i)).UID(fmt.Sprint(i)).Class("fast").For(driverName).Obj()
					if resource != "secrets" {
						claim.Spec.VolumeAttributesClassName = new("gold")
					}
					w.put(claim)
				}
				w.pass(0)

				var reads atomic.Int64
				w.api.failing(func(_, read, _ string) error {
					if read == resource {
						reads.Add(1)
					}
					return nil
				})
				w.pass(10 * time.Second) // Each claim checks after 1, 3 and 7 seconds.
				if n := reads.Load(); n < 3 || n > paused/2 {
					t.Errorf("%d reads for three checks of %d claims", n, paused)
				}

				w.put(object("new"))
				w.pass(time.Minute)
				if calls := len(w.driver.createCalls()); calls != 2*paused {
					t.Errorf("%d calls, want two for each of %d claims", calls, paused)
				}
			})
		})
	}
}

// With 400 records, each is renewed only every 80 seconds.
func TestForgottenOperationWithSlowedRenewalSavesNoPV(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.driver.answers(always(answer{code: codes.Unavailable})...)
		w.manyClaims(400)
		w.pass(500 * time.Millisecond)
		w.api.failing(refuseWrites("persistentvolumes"))
		w.driver.answers(append([]answer{{}}, always(answer{code: codes.Unavailable})...)...)
		w.claim("c")
		w.pass(10 * time.Second)

		lease := w.leaseOf("c")
		if declared := *lease.Spec.LeaseDurationSeconds; declared < 100 {
			t.Fatalf("the Lease declares %d seconds, so its renewal isn't slowed", declared)
		}
		lease.Annotations[wellknown.AnnForgetOperation] = "true"
		w.put(lease)
		w.pass(30 * time.Second)
		w.api.failing(nil)
		w.pass(35 * time.Second)

		if pv, told := w.pv(pvOfC), w.events.having("OperationForgotten"); pv != nil || len(told) != 1 {
			t.Errorf("PersistentVolume %v after the events %v", pv, told)
		}
	})
}
