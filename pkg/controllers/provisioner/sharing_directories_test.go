package provisioner

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

var teamDirectory = map[string]string{"server": "nas", "share": "/export", "subDir": "team"}

// shareDirectory puts all volumes of class "fast" into one directory.
func (w *world) shareDirectory() {
	w.recreateClass(func(class *storagev1.StorageClass) { class.Parameters = teamDirectory })
}

// inTeamDirectory is the answer of the NFS driver for that volume, after that time.
func inTeamDirectory(name string, after time.Duration) answer {
	return answer{after: after, edit: func(v *csi.Volume) { v.VolumeId, v.VolumeContext = "nas#export#team#"+name, teamDirectory }}
}

func inTeam(name string, phase corev1.PersistentVolumePhase) *corev1.PersistentVolume {
	pv := fixture.PV(name).ProvisionedBy(driverName).Handle("nas#export#team#" + name).Phase(phase).
		BoundTo(fixture.Claim(name).UID("uid-of-" + name).Obj()).Obj()
	pv.Spec.CSI.VolumeAttributes = teamDirectory
	return pv
}

// neighbour stores the PersistentVolume "old" in that directory.
func (w *world) neighbour(phase corev1.PersistentVolumePhase) {
	w.put(inTeam("old", phase))
	w.pass(0)
}

func (w *world) deleteAnswers(script ...answer) {
	w.driver.mu.Lock()
	defer w.driver.mu.Unlock()
	w.driver.deletes = script
}

func TestCreateWaitsForTheDeletionOfItsDirectory(t *testing.T) {
	t.Parallel()
	cutOff := answer{after: 10 * time.Second, code: codes.DeadlineExceeded, cutOff: true}
	for name, tc := range map[string]struct {
		deletes []answer
		create  int // seconds
	}{
		"while the call runs":               {[]answer{{after: 9 * time.Second}}, 9},
		"after it was cut off":              {[]answer{cutOff, {after: 2 * time.Second}}, 13},
		"and while the driver is at it":     {[]answer{cutOff, aborted, aborted, {}}, 17},
		"18 timeouts if it then fails":      {append([]answer{cutOff}, always(final)...), 190},
		"nor after a call that is not sent": {[]answer{cutOff, {code: codes.Unavailable, unsent: true}, {}}, 13},
		"also if that takes three timeouts": {[]answer{cutOff, {after: time.Minute, code: codes.Unavailable, unsent: true}, {}}, 73},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.shareDirectory()
				w.deleteAnswers(tc.deletes...)
				w.neighbour(corev1.VolumeReleased)
				w.driver.answers(inTeamDirectory("c", 0))
				w.claim("c")
				w.pass(time.Hour)
				w.calls(tc.create)
				if len(w.events.having("Normal WaitForDeletion", "pv/old")) == 0 || w.pv("old") != nil {
					t.Errorf("events %v, the old PersistentVolume is %v", w.events.having(), w.pv("old"))
				}
				if calls := w.driver.deleteCalls(); calls[len(calls)-1].at > time.Duration(tc.create+1)*time.Second {
					t.Errorf("the directory of the new claim was deleted: %v", calls)
				}
			})
		})
	}
}

// The driver goes on deleting, whatever becomes of the PersistentVolume.
func TestWaitForADeletionEnds18TimeoutsAfterItsLastCall(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*world, *corev1.PersistentVolume){
		"retained": func(w *world, pv *corev1.PersistentVolume) {
			pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
			w.put(pv)
		},
		"delayed": func(w *world, pv *corev1.PersistentVolume) {
			pv.Annotations[wellknown.AnnDeleteDelay] = "24h"
			w.put(pv)
		},
		"gone": func(w *world, pv *corev1.PersistentVolume) { w.api.vanish(keyOf(pv)) },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.shareDirectory()
				w.deleteAnswers(always(aborted)...)
				w.neighbour(corev1.VolumeReleased)
				w.claim("c")
				w.pass(10 * time.Minute)
				end(w, w.pv("old"))
				w.pass(time.Hour)
				w.calls(775) // The last call was at 595 seconds.
			})
		})
	}
}

// The earlier process may have begun the deletion, also if the caches of this one do not show the release yet.
func TestDueVolumeCountsAsCutOffAfterARestart(t *testing.T) {
	t.Parallel()
	for name, behind := range map[string]bool{"a restart": false, "a takeover with old caches": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.shareDirectory()
				w.neighbour(corev1.VolumeBound)
				w.die()
				w.claim("c")
				if behind {
					w.api.fallBehind()
				}
				w.phase("old", corev1.VolumeReleased)
				w.deleteAnswers(answer{after: 20 * time.Second})
				w.start()
				w.pass(10 * time.Second)
				w.calls()
				w.api.catchUpAtLast()
				w.pass(time.Minute)
				deletes, creates := w.driver.deleteCalls(), w.driver.createCalls()
				if len(deletes) != 1 || len(creates) != 1 || creates[0].at != deletes[0].at+20*time.Second {
					t.Errorf("deleted %v, created %v", deletes, creates)
				}
			})
		})
	}
}

// The administrator has set Retain during a slow deletion, and then the sidecar has crashed.
func TestClaimWaitsForAStampedCallAfterARestart(t *testing.T) {
	t.Parallel()
	for name, behind := range map[string]bool{"a restart": false, "a takeover with old caches": true} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.shareDirectory()
				w.neighbour(corev1.VolumeBound)
				w.die()
				w.claim("c")
				if behind {
					w.api.fallBehind()
				}
				w.api.edit(keyOf(w.pv("old")), func(pv *corev1.PersistentVolume) {
					pv.Status.Phase = corev1.VolumeReleased
					pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
					pv.Annotations[wellknown.AnnDeletionSent] = time.Now().UTC().Format(time.RFC3339)
				})
				w.driver.answers(inTeamDirectory("c", 0))
				w.start()
				w.pass(time.Hour)
				w.calls(180)
			})
		})
	}
}

// The backoff has grown beyond the settling time, and the driver may still be deleting.
func TestNewClaimHasALongDeletionRepeatedAtOnce(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.deleteAnswers(always(aborted)...)
		w.neighbour(corev1.VolumeReleased)
		w.pass(10 * time.Minute)
		w.claim("c")
		w.pass(2 * time.Minute)
		w.calls()
		w.deleteAnswers(answer{})
		w.pass(10 * time.Second)
		w.calls(725)
	})
}

// Only the last volume of a directory calls the driver. Here none can even hand over.
func TestReleasedVolumesThatHandOverHoldNoClaim(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.die()
		for i := range 500 {
			w.put(inTeam(fmt.Sprint("old-", i), corev1.VolumeReleased))
		}
		w.api.failing(func(verb, resource, name string) error {
			if verb == "get" && resource == "persistentvolumes" && strings.HasPrefix(name, "old-") {
				return errors.New("no connection")
			}
			return nil
		})
		w.claim("c")
		w.start()
		w.pass(time.Second)
		w.calls(0)
	})
}

// No process can have begun a deletion that a guard holds, and it may be held for ever.
func TestHeldVolumeHoldsNoClaim(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.put(fixture.Attachment("va", driverName, "old", "dead-node"))
		w.neighbour(corev1.VolumeReleased)
		w.die()
		w.claim("c")
		w.start()
		w.pass(time.Minute)
		w.calls(0)
	})
}

func TestDeletionWaitsForACreateInItsDirectory(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		creates []answer
		deletes int
	}{
		"which succeeds": {[]answer{{after: 10 * time.Second, code: codes.DeadlineExceeded, cutOff: true}, inTeamDirectory("c", 9*time.Second)}, 0},
		"which fails":    {append([]answer{{after: 20 * time.Second, code: codes.Internal}}, always(final)...), 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.shareDirectory()
				w.neighbour(corev1.VolumeBound)
				w.driver.answers(tc.creates...)
				w.claim("c")
				w.pass(time.Second)
				w.phase("old", corev1.VolumeReleased)
				w.pass(18 * time.Second)
				if len(w.driver.deleteCalls()) != 0 || len(w.events.having("Normal VolumeDelete", "PVC default/c")) != 1 {
					t.Errorf("deleted %v, events %v", w.driver.deleteCalls(), w.events.having())
				}
				w.pass(time.Minute)
				if len(w.driver.deleteCalls()) != tc.deletes || w.pv("old") != nil {
					t.Errorf("deleted %v, the old PersistentVolume is %v", w.driver.deleteCalls(), w.pv("old"))
				}
			})
		})
	}
}

// After a restart the driver may be working on either. Neither waits for the other for ever.
func TestDeletionGoesFirstAfterARestart(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.neighbour(corev1.VolumeBound)
		w.driver.answers(always(aborted)...)
		w.claim("c")
		w.pass(0)
		w.phase("old", corev1.VolumeReleased)
		w.pass(0)
		w.driver.answers(inTeamDirectory("c", 0))
		w.deleteAnswers(answer{after: 5 * time.Second})
		w.restart()
		w.pass(time.Minute)
		deletes, creates := w.driver.deleteCalls(), w.driver.createCalls()
		if len(deletes) != 1 || len(creates) != 2 || creates[1].at < deletes[0].at+5*time.Second || w.pv(pvOfC) == nil {
			t.Errorf("deleted %v, created %v", deletes, creates)
		}
	})
}

// The watch of PersistentVolumes lags, and the new claim is bound already.
func TestUncachedNeighbourKeepsTheDirectory(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.shareDirectory()
		w.neighbour(corev1.VolumeBound)
		w.driver.answers(inTeamDirectory("c", time.Second))
		w.claim("c")
		w.pass(0)
		w.phase("old", corev1.VolumeReleased)
		w.api.lag(true)
		w.pass(2 * time.Second)
		w.api.behind = nil // the event of the new PersistentVolume is held up
		w.api.lag(false)
		w.change("c", func(claim *corev1.PersistentVolumeClaim) {
			claim.Spec.VolumeName, claim.Status.Phase = pvOfC, corev1.ClaimBound
		})
		if w.pass(time.Minute); len(w.driver.deleteCalls()) != 0 {
			t.Errorf("deleted %v", w.driver.deleteCalls())
		}
	})
}

// removeClaim deletes the claim, either between two processes or while one is running.
func (w *world) removeClaim(claim *corev1.PersistentVolumeClaim, duringRestart bool) {
	if duringRestart {
		w.die()
		defer w.start()
	}
	w.remove(claim)
	w.pass(0)
}

func TestOrphanInAReusedDirectory(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		hasNeighbor, restarts bool
		reports               int
	}{
		"alone":                 {reports: 1},
		"after a restart":       {restarts: true, reports: 1},
		"a PersistentVolume":    {hasNeighbor: true},
		"that, after a restart": {hasNeighbor: true, restarts: true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.shareDirectory()
				if tc.hasNeighbor {
					w.neighbour(corev1.VolumeBound)
				}
				w.driver.answers(always(timedOut)...)
				claim := w.claim("c")
				w.pass(10 * time.Minute)
				before := w.driver.at()

				w.removeClaim(claim, tc.restarts)
				w.pass(2 * time.Second)
				if w.leaseOf("c") != nil {
					t.Error("the operation has not ended")
				}

				w.pass(time.Hour)
				w.calls(before...)
				w.reports(provisioning.ReportShared, tc.reports)
				w.wantTold(tc.reports, "other PVCs can have their data in its directory")
			})
		})
	}
}
