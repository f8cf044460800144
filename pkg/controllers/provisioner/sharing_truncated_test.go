package provisioner

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

func withTemplate(cfg *setup) {
	cfg.Settings.VolumeNameTemplate = volume.NameTemplate{Text: "${pvc.name}", MaxLength: 63}
}

// cutName is the answer of a driver that takes all names for the same, after that time.
func cutName(after time.Duration) answer {
	return answer{after: after, edit: func(v *csi.Volume) { v.VolumeId = "cut" }}
}

const pvOfFirst, pvOfSecond = "first-uid-of-first", "second-uid-of-second"

// releaseFirst deletes the claim "first", whose PersistentVolume is saved.
func (w *world) releaseFirst() {
	w.remove(w.live("first"))
	w.phase(pvOfFirst, corev1.VolumeReleased)
}

func TestFirstClaimKeepsAVolumeThatIsReturnedTwice(t *testing.T) {
	t.Parallel()
	for name, saved := range map[string]bool{"saved": true, "about to be saved": false} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withTemplate, func(t *testing.T, w *world) {
				w.withSecret()
				w.api.failing(func(verb, _, name string) error {
					if !saved && verb == "create" && name == pvOfFirst {
						return errors.New("no connection")
					}
					return nil
				})
				w.driver.answers(always(cutName(0))...)
				w.claim("first")
				w.pass(0)
				w.claim("second")
				w.pass(0)
				w.api.failing(nil)
				w.pass(4 * time.Minute)
				w.calls(0, 0)
				told := w.events.having("Warning ProvisioningFailed", pvOfFirst, "--volume-name-template")
				if w.pv(pvOfFirst) == nil || w.pv(pvOfSecond) != nil || w.leaseOf("second") != nil || len(told) != 1 {
					t.Errorf("PersistentVolumes %v and %v, events %v", w.pv(pvOfFirst), w.pv(pvOfSecond), w.events.having("Warning"))
				}
				w.deletes(0, false)

				w.releaseFirst()
				w.pass(2 * time.Second)
				if w.pv(pvOfSecond) == nil || len(w.driver.deleteCalls()) != 1 {
					t.Errorf("deleted %v, created %v", w.driver.deleteCalls(), w.driver.at())
				}
			})
		})
	}
}

// The first claim is deleted during its call, so nothing but the state of this process stands for its PersistentVolume.
func TestVolumeOfADeletedClaimCountsBeforeTheCacheHasIt(t *testing.T) {
	inWorld(t, withTemplate, func(t *testing.T, w *world) {
		w.driver.answers(append([]answer{cutName(time.Second)}, always(cutName(2*time.Second))...)...)
		first := w.claim("first")
		w.pass(0)
		w.claim("second")
		w.remove(first)
		w.pass(0)
		w.api.lag(true)
		w.pass(10 * time.Second)
		if w.pv(pvOfFirst) == nil || w.pv(pvOfSecond) != nil {
			t.Errorf("PersistentVolumes %v and %v, want only the first", w.pv(pvOfFirst), w.pv(pvOfSecond))
		}
		w.api.lag(false)
		if w.pass(2 * time.Second); w.c.states.Get(first.UID) != nil {
			t.Errorf("the first claim still has the state %T", w.c.states.Get(first.UID))
		}
	})
}

// While the watch lags, each deleted claim makes the sidecar read its PersistentVolume. That must not add to an outage.
func TestReadsForADeletedClaimBackOff(t *testing.T) {
	t.Parallel()
	for name, readErr := range map[string]error{"reads succeed": nil, "reads fail": errors.New("the API server is overloaded")} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withTemplate, func(t *testing.T, w *world) {
				w.driver.answers(cutName(time.Second))
				first := w.claim("first")
				w.pass(0)
				w.remove(first)
				w.pass(0)
				w.api.lag(true)
				w.pass(2 * time.Second)
				var reads atomic.Int32
				w.api.failing(func(verb, resource, _ string) error {
					if verb != "get" || resource != "persistentvolumes" {
						return nil
					}
					reads.Add(1)
					return readErr
				})
				if w.pass(2 * time.Minute); reads.Load() == 0 || reads.Load() > 10 {
					t.Errorf("%d reads in two minutes, want 1 to 10", reads.Load())
				}
				w.api.lag(false)
				if w.pass(0); w.c.states.Get(first.UID) != nil {
					t.Errorf("the claim still has the state %T when the cache has its PersistentVolume", w.c.states.Get(first.UID))
				}
			})
		})
	}
}

// tooSmall is cutName for a claim that asks for more than the existing volume has.
func tooSmall(handle string) answer {
	return answer{edit: func(v *csi.Volume) { v.VolumeId, v.CapacityBytes = handle, 1 }}
}

func TestClaimIsToldWhoHasTheVolumeThatDoesNotFit(t *testing.T) {
	inWorld(t, withTemplate, func(t *testing.T, w *world) {
		w.driver.answers(cutName(0), away, tooSmall("cut"), cutName(0))
		w.claim("first")
		w.pass(0)
		w.claim("second")
		w.pass(4 * time.Minute)
		told := w.events.having("Warning ProvisioningFailed", pvOfFirst, "--volume-name-template")
		if len(told) != 1 || w.leaseOf("second") != nil || len(w.driver.createCalls()) != 3 {
			t.Errorf("calls at %v, events %v", w.driver.at(), w.events.having("Warning"))
		}
		w.deletes(0, false)

		w.releaseFirst()
		if w.pass(2 * time.Second); w.pv(pvOfSecond) == nil {
			t.Errorf("the second claim has no PersistentVolume after calls at %v", w.driver.at())
		}
	})
}

// The driver may have returned a retained volume whose PersistentVolume is gone.
func TestVolumeThatDoesNotFitIsDeletedOnlyIfItIsSurelyOurs(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		handle           string
		claimGoes        bool
		deletes, reports int
	}{
		"the handle tells nothing":       {handle: "cut"},
		"the claim is deleted meanwhile": {handle: "cut", claimGoes: true, reports: 1},
		"the handle has the UID":         {handle: "volumes/c-uid-of-c", deletes: 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withTemplate, func(t *testing.T, w *world) {
				slow := tooSmall(tc.handle)
				slow.after = time.Second
				w.driver.answers(slow)
				claim := w.claim("c")
				if w.pass(0); tc.claimGoes {
					w.remove(claim)
				}
				w.pass(time.Second)
				w.deletes(tc.deletes, false)
				w.reports(provisioning.ReportShared, tc.reports)
				if told := w.events.having("Warning", "may have the data of another PVC"); len(told) != 1-tc.deletes {
					t.Errorf("events %v", w.events.having("Warning"))
				}
			})
		})
	}
}

// The administrator follows the advice while a call with the cut name has no answer yet.
func TestNameOfARemovedTemplateGetsNoTakenVolume(t *testing.T) {
	inWorld(t, withTemplate, func(t *testing.T, w *world) {
		w.driver.answers(cutName(0), away, cutName(0), answer{})
		w.claim("first")
		w.pass(0)
		w.change("first", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = pvOfFirst })
		w.claim("second")
		w.pass(0)
		w.cfg.Settings.VolumeNameTemplate = volume.NameTemplate{}
		w.restart()
		w.pass(10 * time.Second)
		if w.pv(pvOfSecond) != nil || w.pv("pvc-uid-of-second") == nil {
			t.Errorf("the second claim has %v and %v", w.pv(pvOfSecond), w.pv("pvc-uid-of-second"))
		}
	})
}

func TestVolumeThatIsDeletedDuringTheCallIsNotSaved(t *testing.T) {
	inWorld(t, withTemplate, func(t *testing.T, w *world) {
		w.driver.answers(cutName(0), cutName(5*time.Second), cutName(0))
		w.claim("first")
		w.pass(0)
		w.claim("second")
		w.pass(0)
		w.releaseFirst()
		w.pass(time.Minute)
		if w.calls(0, 0, 6); w.pv(pvOfSecond) == nil {
			t.Error("the second claim has no PersistentVolume")
		}
	})
}

// The flags were corrected, and the process finds the operation under the earlier name.
func TestOnlyInvalidArgumentChangesTheName(t *testing.T) {
	t.Parallel()
	for code, prefix := range map[codes.Code]string{codes.InvalidArgument: "pvc-", codes.Internal: "c-"} {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, withTemplate, func(t *testing.T, w *world) {
				w.driver.answers(away, answer{code: code})
				w.claim("c")
				w.pass(0)
				w.cfg.Settings.VolumeNameTemplate = volume.NameTemplate{}
				w.restart()
				w.pass(2 * time.Second)
				name := w.lastRequest().GetName()
				if w.calls(0, 0, 1); !strings.HasPrefix(name, prefix) || w.pv(name) == nil {
					t.Errorf("the volume is named %q, and its PersistentVolume is %v", name, w.pv(name))
				}
				if w.pass(time.Minute); w.leaseOf("c") != nil {
					t.Errorf("the Lease is %v", w.leaseOf("c"))
				}
			})
		})
	}
}

// Each call would recreate the volume that a slow DeleteVolume has just removed, so neither would ever succeed.
func TestPausedClaimLeavesTimeForTheDeletionOfItsVolume(t *testing.T) {
	inWorld(t, withTemplate, func(t *testing.T, w *world) {
		w.driver.answers(always(cutName(0))...)
		w.deleteAnswers(always(timedOut)...)
		w.claim("first")
		w.pass(0)
		w.claim("second")
		w.pass(0)
		w.releaseFirst()

		w.pass(19 * time.Minute)
		w.calls(0, 0)
		w.pass(6 * time.Minute)
		if calls := w.driver.at(); len(calls) != 3 {
			t.Errorf("calls at %v, want one retry after the longer pause", calls)
		}
	})
}

// The first call has created the volume, and the driver names the content source only in that response.
func TestRepeatedCopyWithoutItsSourceIsReported(t *testing.T) {
	inWorld(t, withTemplate, func(_ *testing.T, w *world) {
		w.origin("source")
		w.driver.answers(timedOut, answer{edit: func(v *csi.Volume) {
			v.VolumeId = "opaque"
			v.ContentSource = nil
		}})
		w.clone("c", "source")
		w.pass(time.Minute)

		w.deletes(0, false)
		w.reports(provisioning.ReportShared, 1)
		w.wantTold(1, "content source missing", "recreate the PVC")
		w.wantTold(0, "--volume-name-template")
	})
}
