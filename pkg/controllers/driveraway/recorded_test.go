package driveraway

import (
	"strconv"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func waiting(n int) []*corev1.PersistentVolumeClaim {
	var claims []*corev1.PersistentVolumeClaim
	for i := range n {
		name := "c" + strconv.Itoa(i)
		claims = append(claims, fixture.Claim(name).UID(name).Obj())
	}
	return claims
}

func TestEachClaimHasOneEvent(t *testing.T) {
	t.Parallel()
	lost := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	again := lost.Add(time.Hour)
	var connected time.Time
	type look struct {
		since    time.Time
		waiting  int
		claims   int // that get an event
		overflow bool
	}
	for name, looks := range map[string][]look{
		"a connected driver":           {{connected, 0, 0, false}},
		"each claim once":              {{lost, 3, 3, false}, {lost, 3, 0, false}},
		"a claim that comes later":     {{lost, 3, 3, false}, {lost, 5, 2, false}},
		"as many as may have an event": {{lost, 100, 100, false}},
		"more than that":               {{lost, 250, 100, true}, {lost, 300, 0, false}},
		"more of them later":           {{lost, 90, 90, false}, {lost, 120, 10, true}, {lost, 130, 0, false}},
		"the next absence begins anew": {{lost, 101, 100, true}, {connected, 0, 0, false}, {again, 101, 100, true}},
		"the next absence, seen late":  {{lost, 3, 3, false}, {again, 3, 3, false}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var r absence
			for i, l := range looks {
				claims, overflow := r.selectUnwarned(l.since, waiting(l.waiting))
				if len(claims) != l.claims || overflow != l.overflow {
					t.Errorf("look %d: %d claims, overflow %v, want %d and %v", i, len(claims), overflow, l.claims, l.overflow)
				}
			}
		})
	}
}
