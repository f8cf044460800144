package provisioner

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/history"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// withVersions gives each write of a record the time of day as its versions.
func withVersions(s *setup) {
	s.Operations.Versions = func(types.UID) (pvs, claims string) {
		return time.Now().Format(time.TimeOnly), time.Now().Format(time.TimeOnly)
	}
}

// historyAnswers sets the history for the instances that start from now on, and counts their questions.
func (w *world) historyAnswers(existed bool, err error) (questions *atomic.Int32) {
	questions = &atomic.Int32{}
	w.pvExisted = func(context.Context, history.Question) (bool, error) {
		questions.Add(1)
		return existed, err
	}
	return questions
}

// dieDuringCall leaves a record and a volume of the claim "c", or of a clone.
func (w *world) dieDuringCall(isClone bool) {
	w.driver.answers(madeInBad)
	if isClone {
		w.origin("src")
		w.clone("c", "src")
	} else {
		w.claim("c")
	}
	w.pass(100 * time.Millisecond)
	w.die()
}

// releaseAndWait lets the deleter do what it would with the PersistentVolume of "c", if that exists.
func (w *world) releaseAndWait() {
	w.pass(time.Second)
	if w.pv(pvOfC) != nil {
		w.phase(pvOfC, corev1.VolumeReleased)
	}
	w.pass(5 * time.Minute)
}

func TestHistoryDecidesAboutARecoveredVolume(t *testing.T) {
	t.Parallel()
	deleted := func(w *world) { w.remove(w.live("c")) }
	naming := func(volume string) func(*world) {
		return func(w *world) {
			w.change("c", func(claim *corev1.PersistentVolumeClaim) { claim.Spec.VolumeName = volume })
		}
	}
	terminating := func(w *world) { w.terminate("c") }
	deletedLongAgo := func(w *world) { deleted(w); w.pass(time.Hour) }
	const lostHistory, otherProvisioner = "history no longer shows", "another provisioner may have served"
	for name, tc := range map[string]struct {
		isClone, lacksVersions bool
		meanwhile              func(*world)
		existed                bool
		err                    error

		wantQuestions, wantReplays, wantVolumes int
		wantReport                              string
	}{
		"the PV has existed":            {meanwhile: deleted, existed: true, wantQuestions: 1, wantVolumes: 1},
		"the PV of a clone has existed": {isClone: true, meanwhile: deleted, existed: true, wantQuestions: 1, wantVolumes: 1},
		"the PVC names the removed PV":  {meanwhile: naming(pvOfC), existed: true, wantQuestions: 1, wantVolumes: 1},
		"the PV has never existed":      {meanwhile: deleted, wantQuestions: 1, wantReplays: 1},
		"a clone has never had a PV":    {isClone: true, meanwhile: deleted, wantQuestions: 1, wantReplays: 1},
		"the PVC has another volume":    {meanwhile: naming("other"), existed: true, wantQuestions: 1, wantVolumes: 1},
		"the PVC is being deleted":      {meanwhile: terminating, existed: true, wantQuestions: 1, wantVolumes: 1},
		"the record has no versions": {
			lacksVersions: true, meanwhile: deleted, err: history.ErrLost, wantQuestions: 1, wantReplays: 1, wantVolumes: 1, wantReport: lostHistory,
		},
		"the history is lost, and the PVC has another volume": {
			meanwhile: naming("other"), err: history.ErrLost, wantQuestions: 1, wantReplays: 1,
		},
		"the history is lost, and the PVC is being deleted": {
			meanwhile: terminating, err: history.ErrLost, wantQuestions: 1, wantReplays: 1,
		},
		"the history is lost, and the PVC names the volume": {
			meanwhile: naming(pvOfC), err: history.ErrLost, wantQuestions: 1, wantReplays: 1, wantVolumes: 1, wantReport: lostHistory,
		},
		"the history is lost": {
			meanwhile: deleted, err: history.ErrLost, wantQuestions: 1, wantReplays: 1, wantVolumes: 1, wantReport: lostHistory,
		},
		"the history of a clone is lost": {
			isClone: true, meanwhile: deleted, err: history.ErrLost, wantQuestions: 1, wantVolumes: 1, wantReport: lostHistory,
		},
		"an unattended clone": {
			isClone: true, meanwhile: deletedLongAgo, wantQuestions: 1, wantVolumes: 1, wantReport: otherProvisioner,
		},
	} {
		flags := withVersions
		if tc.lacksVersions {
			flags = nil
		}
		t.Run(name, func(t *testing.T) {
			inWorld(t, flags, func(t *testing.T, w *world) {
				w.dieDuringCall(tc.isClone)
				tc.meanwhile(w)
				questions := w.historyAnswers(tc.existed, tc.err)
				w.start()
				w.pass(time.Second)
				if claim := w.live("c"); claim != nil && claim.DeletionTimestamp != nil {
					w.remove(claim)
				}
				w.releaseAndWait()

				got := fmt.Sprint(questions.Load(), len(w.driver.createCalls())-1, w.driver.volumeCount())
				if want := fmt.Sprint(tc.wantQuestions, tc.wantReplays, tc.wantVolumes); got != want {
					t.Errorf("questions, replays and volumes: %s, want %s", got, want)
				}
				if w.leaseOf("c") != nil {
					t.Error("the record is left")
				}
				if tc.wantReport == "" {
					w.reports(provisioning.ReportUnattended, 0)
				} else {
					w.reports(provisioning.ReportUnattended, 1)
					w.wantTold(1, tc.wantReport)
				}
			})
		})
	}
}

func TestPendingCloneIsServedWhateverTheAgeOfItsRecord(t *testing.T) {
	inWorld(t, withVersions, func(t *testing.T, w *world) {
		w.dieDuringCall(true)
		w.pass(24 * time.Hour)
		questions := w.historyAnswers(false, history.ErrLost)
		w.start()
		w.pass(time.Second)
		if pv := w.pv(pvOfC); pv == nil || pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain || questions.Load() > 0 {
			t.Errorf("PersistentVolume %v after %d questions", pv, questions.Load())
		}
	})
}

func TestVolumeOfAnOrphanedRecordIsKeptOnlyIfItsPVHasExisted(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		existed     bool
		err         error
		wantVolumes int
	}{
		"the PV has existed":       {existed: true, wantVolumes: 1},
		"the PV has never existed": {},
		"the history is lost":      {err: history.ErrLost},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, withVersions, func(t *testing.T, w *world) {
				w.driver.answers(always(madeInBad)...)
				claim := w.claim("c")
				w.pass(100 * time.Millisecond)
				w.remove(claim)
				w.pass(time.Second)
				w.die()

				w.driver.answers()
				w.historyAnswers(tc.existed, tc.err)
				w.start()
				w.releaseAndWait()

				if got := w.driver.volumeCount(); got != tc.wantVolumes {
					t.Errorf("%d volumes, want %d", got, tc.wantVolumes)
				}
			})
		})
	}
}

// While the history can't be read, the record keeps its evidence across a second crash, and holds no worker.
func TestWaitForTheHistory(t *testing.T) {
	inWorld(t, withVersions, func(t *testing.T, w *world) {
		recordedAt := time.Now().Format(time.TimeOnly)
		w.dieDuringCall(false)
		w.remove(w.live("c"))
		w.pass(time.Minute)
		w.pvExisted = func(_ context.Context, q history.Question) (bool, error) {
			if q.Since.PVs != recordedAt || q.Since.Claims != recordedAt {
				t.Errorf("asked from %+v, want %s", q.Since, recordedAt)
			}
			return false, errors.New("etcd is down")
		}
		w.cfg.CreateWorkers = 1
		w.start()
		w.claim("new")
		w.pass(5 * time.Second)
		w.wantTold(1, "Warning", pvOfC, "has existed", "etcd is down")
		if w.pv("pvc-uid-of-new") == nil {
			t.Error("a new claim waits too")
		}

		w.pass(time.Minute)
		w.die()
		w.start()
		w.pass(14 * time.Minute)
		w.calls(0, 60)
		w.pass(time.Minute)
		w.releaseAndWait()
		w.reports(provisioning.ReportUnattended, 1)
		w.deletes(0, false)
	})
}

func TestAdministratorEndsTheWaitForTheHistory(t *testing.T) {
	inWorld(t, withVersions, func(t *testing.T, w *world) {
		w.dieDuringCall(false)
		w.remove(w.live("c"))
		w.historyAnswers(false, errors.New("etcd is down"))
		w.start()
		lease := w.leaseOf("c")
		metav1.SetMetaDataAnnotation(&lease.ObjectMeta, wellknown.AnnForgetOperation, "true")
		w.put(lease)
		w.pass(time.Minute)
		if w.leaseOf("c") != nil || w.c.states.Get("uid-of-c") != nil {
			t.Error("the operation goes on")
		}
		w.calls(0)
	})
}
