package provisioner

import (
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

func TestImportedVolumeThatNoClaimGotIsKept(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"importVolumeName", "IMPORTVOLUMENAME"} {
		t.Run(key, func(t *testing.T) {
			inBothProcesses(t, nil, func(_ *testing.T, w *world, meanwhile func()) {
				w.put(plainClass().UID("class-1").Parameter(key, "old").Obj())
				w.pass(0)
				w.driver.answers(madeInBad)
				w.claim("c")
				w.pass(0)
				w.remove(w.live("c"))
				meanwhile()
				w.pass(time.Minute)
				w.releaseAndWait()

				w.calls(0)
				w.wantVolumes(1)
				w.reports(provisioning.ReportShared, 1)
				w.wantTold(1, "the existing volume that its StorageClass imports", "importVolumeName")
				w.wantTold(0, "directory")
			})
		})
	}
}

func TestImportedVolumeOfAFirstCallIsKept(t *testing.T) {
	t.Parallel()
	for name, response := range map[string]answer{
		"fitting":   {after: time.Second},
		"too small": {after: time.Second, edit: func(v *csi.Volume) { v.CapacityBytes = 1 }},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.put(plainClass().UID("class-1").Parameter("importVolumeName", "old").Obj())
				w.driver.answers(response)
				w.claim("c")
				w.pass(0)
				w.remove(w.live("c"))
				w.releaseAndWait()

				w.wantVolumes(1)
				w.reports(provisioning.ReportShared, 1)
			})
		})
	}
}

func TestImportedVolumeOfABoundClaimIsDeleted(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.put(plainClass().UID("class-1").Parameter("importVolumeName", "old").Obj())
		w.claim("c")
		w.pass(time.Second)
		w.bind("c")
		w.remove(w.live("c"))
		w.releaseAndWait()

		w.calls(0)
		w.wantVolumes(0)
	})
}

func TestEmptyImportParameterImportsNothing(t *testing.T) {
	inWorld(t, nil, func(_ *testing.T, w *world) {
		w.put(plainClass().UID("class-1").Parameter("importVolumeName", "").Obj())
		w.dieDuringCall(false)
		w.remove(w.live("c"))
		w.start()
		w.pass(time.Minute)
		w.releaseAndWait()

		w.wantVolumes(0)
	})
}

func TestFailedCopy(t *testing.T) {
	t.Parallel()
	const retain, erase = corev1.PersistentVolumeReclaimRetain, corev1.PersistentVolumeReclaimDelete
	failedCopy := answer{after: time.Second, edit: func(v *csi.Volume) { v.ContentSource = nil }}
	type result struct {
		volumes, reports     int
		wasDeleted, isServed bool
	}
	for name, tc := range map[string]struct {
		policy             corev1.PersistentVolumeReclaimPolicy
		crashes, isDeleted bool
		want               result
	}{
		"after a crash":   {policy: retain, crashes: true, isDeleted: true, want: result{volumes: 1, reports: 1}},
		"without a crash": {policy: retain, isDeleted: true, want: result{wasDeleted: true}},
		"without Retain":  {policy: erase, crashes: true, isDeleted: true, want: result{wasDeleted: true}},
		"still needed":    {policy: retain, crashes: true, want: result{wasDeleted: true, volumes: 1, isServed: true}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.put(plainClass().UID("class-1").Policy(tc.policy).Obj())
				w.pass(0)
				w.driver.answers(answer{code: codes.Unavailable, made: true}, failedCopy)
				w.origin("src")
				w.clone("c", "src")
				w.pass(0)
				if tc.crashes {
					w.die()
				}
				if tc.isDeleted {
					w.driver.answers(always(failedCopy)...)
					w.remove(w.live("c"))
				}
				if tc.crashes {
					w.start()
				}
				w.pass(10 * time.Minute)

				got := result{
					wasDeleted: len(w.driver.deleteCalls()) > 0,
					volumes:    w.driver.volumeCount(),
					reports:    len(w.events.having("Look for it", "specifies Retain", "content source missing")),
					isServed:   w.pv(pvOfC) != nil,
				}
				if got != tc.want {
					t.Errorf("got %+v, want %+v: %q", got, tc.want, w.events.having("Warning"))
				}
				w.reports(provisioning.ReportKept, tc.want.reports)
			})
		})
	}
}
