package deleter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/kit"
)

func TestDeletionConditions(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pv        *corev1.PersistentVolume
		wantCalls int
		wantThere bool
		wantOurs  bool // it has the finalizer at the end
	}{
		"released":                             {released("pv").Obj(), 1, false, false},
		"released without the finalizer":       {fixture.PV("pv").Driver(driverName).Phase(corev1.VolumeReleased).Obj(), 1, false, false},
		"released and going, with ours":        {released("pv").Terminating().Obj(), 1, false, false},
		"released and going, without ours":     {fixture.PV("pv").Driver(driverName).Phase(corev1.VolumeReleased).Terminating().Finalizer("other").Obj(), 0, true, false},
		"failed":                               {released("pv").Phase(corev1.VolumeFailed).Obj(), 0, true, true},
		"failed and going":                     {released("pv").Phase(corev1.VolumeFailed).Terminating().Obj(), 1, false, false},
		"available and going, never claimed":   {fixture.PV("pv").ProvisionedBy(driverName).Phase(corev1.VolumeAvailable).Terminating().Obj(), 0, false, false},
		"bound":                                {released("pv").Phase(corev1.VolumeBound).Obj(), 0, true, true},
		"bound and made by hand":               {fixture.PV("pv").Driver(driverName).Phase(corev1.VolumeBound).Obj(), 0, true, true},
		"bound and going":                      {released("pv").Phase(corev1.VolumeBound).Terminating().Obj(), 0, true, true},
		"kept":                                 {released("pv").Policy(corev1.PersistentVolumeReclaimRetain).Obj(), 0, true, false},
		"kept and going":                       {released("pv").Policy(corev1.PersistentVolumeReclaimRetain).Terminating().Obj(), 0, false, false},
		"another driver's":                     {fixture.PV("pv").ProvisionedBy("other").Phase(corev1.VolumeReleased).Obj(), 0, true, true},
		"ours, with the CSI of another driver": {released("pv").Driver("other").Obj(), 0, true, true},
		"another's provisioner, our CSI":       {fixture.PV("pv").Driver(driverName).Annotation(wellknown.AnnProvisionedBy, "other").Phase(corev1.VolumeReleased).Obj(), 0, true, false},
		"released, with another finalizer too": {released("pv").Finalizer("other").Obj(), 1, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.start()
				w.add(tc.pv)
				w.pass(time.Minute)
				w.wantCalls(tc.wantCalls)
				w.wantPV("pv", tc.wantThere)
				if pv := w.pv("pv"); pv != nil && slices.Contains(pv.Finalizers, wellknown.FinalizerPV) != tc.wantOurs {
					w.Errorf("finalizers %v", pv.Finalizers)
				}
				kept := name == "available and going, never claimed"
				if told := len(w.eventsWith("Warning VolumeKept", "handle-pv")); (told == 1) != kept {
					w.Errorf("%d events that the volume is kept", told)
				}
			})
		})
	}
}

// A call that waited for the leader lease is no failure. The deletion is confirmed again, without a backoff.
func TestPostponedDeletion(t *testing.T) {
	t.Parallel()
	for policy, wantCalls := range map[corev1.PersistentVolumeReclaimPolicy]int{
		corev1.PersistentVolumeReclaimDelete: 2, corev1.PersistentVolumeReclaimRetain: 1,
	} {
		t.Run(string(policy), func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.answer = func(string) error {
					if len(w.called()) > 1 {
						return nil
					}
					time.Sleep(4 * time.Second)
					return outcome.With(outcome.Unchanged, outcome.ErrPostponed)
				}
				w.add(released("pv").Obj())
				w.fillAndFreeze()
				w.start()
				w.update(released("pv").Policy(policy).Obj())
				w.pass(4 * time.Second)
				w.wantCalls(wantCalls)
				w.wantEvents(0, "Warning")
			})
		})
	}
}

func TestDeletionSecrets(t *testing.T) {
	t.Parallel()
	pv := func() *fixture.PVBuilder { return released("pv").DeletionSecret("default", "s") }
	removeSecret := func(w *world) {
		w.check(w.client.CoreV1().Secrets("default").Delete(w.Context(), "s", metav1.DeleteOptions{}))
	}
	failing := func(err error) func(w *world) {
		return func(w *world) { w.refuse("get", "secrets", err) }
	}
	for name, tc := range map[string]struct {
		prepare  func(w *world)
		edit     func(*kit.Setup)
		wantKeys int
		deleted  bool
		event    string
	}{
		"the secret is there":       {func(*world) {}, nil, 1, true, ""},
		"the secret is gone":        {removeSecret, nil, 0, true, ""},
		"the secret is forbidden":   {failing(apierrors.NewForbidden(schema.GroupResource{}, "s", nil)), nil, 0, true, ""},
		"the API server fails":      {failing(apierrors.NewInternalError(context.DeadlineExceeded)), nil, 0, false, "read secret s in namespace default"},
		"the namespace is allowed":  {func(*world) {}, func(cfg *kit.Setup) { cfg.Settings.DeletionSecretNamespaces = []string{"x", "default"} }, 1, true, ""},
		"the namespace is not read": {func(*world) {}, func(cfg *kit.Setup) { cfg.Settings.DeletionSecretNamespaces = []string{"x"} }, 0, true, "--deletion-secret-namespaces"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = tc.edit
				secret := fixture.Secret("default", "s", nil)
				secret.Data = map[string][]byte{"key": []byte("value")}
				w.add(secret)
				tc.prepare(w)
				w.start()
				w.add(pv().Obj())
				w.pass(500 * time.Millisecond)
				calls := w.driverCalls()
				if (len(calls) == 1) != tc.deleted {
					w.Fatalf("%d calls", len(calls))
				}
				if tc.deleted && len(calls[0].secrets) != tc.wantKeys {
					w.Errorf("secrets %v", calls[0].secrets)
				}
				if tc.event != "" && len(w.eventsWith("Warning VolumeFailedDelete", tc.event)) != 1 {
					w.Errorf("events: %v", w.eventsWith())
				}
			})
		})
	}
}

// If the driver lacks the capability, no volume is deleted, and an event says so.
func TestDriverWithoutDeleteCapability(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = func(cfg *kit.Setup) { cfg.Settings.Capabilities.CreateDeleteVolume = false }
		w.start()
		w.add(released("pv").Obj())
		w.pass(100 * time.Millisecond)
		w.wantCalls(0)
		w.wantPV("pv", true)
		w.wantEvents(1, "Warning VolumeFailedDelete", "CREATE_DELETE_VOLUME")
	})
}

// No state of a deleted PersistentVolume is left.
func TestStateOfDeletedPV(t *testing.T) {
	inWorld(t, func(w *world) {
		w.start()
		w.add(released("pv").Obj())
		w.pass(time.Second)
		w.wantCalls(1)
		w.wantPV("pv", false)
		if n := w.controller.Len(); n != 0 {
			w.Errorf("%d deletions are remembered", n)
		}
	})
}

// An attached volume is not a failure. There is one Normal event, and the end of the attachment triggers the deletion at once.
func TestAttachedVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.configure = func(cfg *kit.Setup) { cfg.Settings.Capabilities.PublishUnpublish = true }
		w.add(fixture.Class("fast").Provisioner(driverName).Obj(), fixture.Attachment("va", driverName, "pv", "node-1"))
		w.start()
		w.add(released("pv").Class("fast").Obj())
		w.pass(1000 * time.Second) // the next try by back-off is minutes away
		w.wantCalls(0)
		w.wantPV("pv", true)
		if got := w.eventsWith(); len(got) != 1 || !strings.HasPrefix(got[0], "Normal VolumeDelete ") || !strings.Contains(got[0], "persistentvolume pv is still attached to node node-1") {
			w.Errorf("events: %v", got)
		}
		if got := w.samples("failed_total"); len(got) != 0 {
			w.Errorf("failures counted: %v", got)
		}
		w.check(w.client.StorageV1().VolumeAttachments().Delete(w.Context(), "va", metav1.DeleteOptions{}))
		w.pass(0)
		w.wantCalls(1)
		w.wantPV("pv", false)
	})
}

// Only OK is a success. Other errors, also NotFound, cause an event and a retry with exponential back-off.
func TestDeleteErrorsAreRetried(t *testing.T) {
	inWorld(t, func(w *world) {
		w.script([]reply{{code: codes.NotFound}, {code: codes.Internal}, {code: codes.Aborted}})
		w.start()
		w.add(released("pv").Obj())
		w.pass(time.Minute)
		w.wantCalls(4)
		w.wantPV("pv", false)
		calls := w.driverCalls()
		for i, want := range []time.Duration{0, time.Second, 3 * time.Second, 7 * time.Second} {
			if calls[i].at != want {
				w.Errorf("call %d at %s, want %s", i, calls[i].at, want)
			}
		}
		for _, code := range []string{"NotFound", "Internal", "Aborted"} {
			w.wantEvents(1, "Warning VolumeFailedDelete rpc error: code = "+code+" desc = as told")
		}
	})
}

// The observed duration is that of the successful attempt, without the wait for a detachment and without failed attempts.
func TestDeletionDuration(t *testing.T) {
	inWorld(t, func(w *world) {
		w.script([]reply{{after: 7 * time.Second, code: codes.Internal}, {after: 3 * time.Second}})
		w.configure = func(cfg *kit.Setup) { cfg.Settings.Capabilities.PublishUnpublish = true }
		w.add(fixture.Class("fast").Provisioner(driverName).Obj(), fixture.Attachment("va", driverName, "pv", "node-1"))
		w.start()
		w.add(released("pv").Class("fast").Obj())
		w.pass(time.Hour)
		w.check(w.client.StorageV1().VolumeAttachments().Delete(w.Context(), "va", metav1.DeleteOptions{}))
		w.pass(time.Hour)
		w.wantCalls(2)
		w.wantPV("pv", false)
		got := w.samples("duration_seconds")
		if len(got) != 1 || got[0].GetLabel()[0].GetValue() != "fast" {
			w.Fatalf("observed %v, want one series for the class fast", got)
		}
		if h := got[0].GetHistogram(); h.GetSampleCount() != 1 || h.GetSampleSum() != 3 {
			w.Errorf("observed %v, want one deletion of 3 s", h)
		}
	})
}

func TestFailureNamesTheMissingSecret(t *testing.T) {
	inWorld(t, func(w *world) {
		w.answer = func(string) error { return status.Error(codes.InvalidArgument, "no credentials") }
		w.add(released("pv").DeletionSecret("tenant", "key").Obj())
		w.start()
		w.wantEvents(1, "Warning VolumeFailedDelete", "no credentials", "without secret tenant/key")
	})
}

// Twelve doublings lead from a second to the limit of an hour. The resyncs of the cache add no calls.
func TestEveryErrorBacksOff(t *testing.T) {
	t.Parallel()
	for _, code := range []codes.Code{codes.DeadlineExceeded, codes.Aborted, codes.Unavailable, codes.Internal} {
		t.Run(code.String(), func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.answer = func(string) error { return status.Error(code, "the node is gone") }
				w.add(released("pv").Obj())
				w.start()
				w.pass(5 * time.Hour)
				w.wantCalls(16)
			})
		})
	}
}

func TestLongWaitForAnOperationIsReported(t *testing.T) {
	inWorld(t, func(w *world) {
		w.recorded.Store(true)
		w.add(released("pv").Obj())
		w.start()
		w.pass(quietWait - time.Second)
		w.wantEvents(0)
		for _, d := range []time.Duration{time.Second, time.Hour} {
			w.pass(d)
			w.wantEvents(1, "Normal VolumeDelete", "CreateVolume operation")
		}
		w.wantCalls(0)
		w.recorded.Store(false)
		w.operationChanged("claim-pv")
		w.pass(0)
		w.wantCalls(1)
	})
}

// A timer or a wake-up that is left over from the wait would repeat the first call without its backoff.
func TestDeletionAwaitsTheRecordsAndKeepsItsBackoff(t *testing.T) {
	inWorld(t, func(w *world) {
		w.recordsTake = 2500 * time.Millisecond
		w.script([]reply{{10 * time.Second, codes.DeadlineExceeded}})
		w.add(released("pv").Obj())
		w.start()
		w.pass(time.Minute)
		calls := w.driverCalls()
		if len(calls) != 2 || calls[0].at != w.recordsTake || calls[1].at != w.recordsTake+11*time.Second {
			w.Errorf("DeleteVolume calls %v, want one after the records, and the next a second after its end", calls)
		}
	})
}

func TestStopDoesNotWaitForAdmission(t *testing.T) {
	t.Parallel()
	for name, refusal := range map[string]error{
		"denied":              apierrors.NewBadRequest("admission webhook denied the request"),
		"the webhook is down": apierrors.NewInternalError(errors.New("failed calling webhook")),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.refuse("delete", "persistentvolumes", refusal)
				w.add(released("pv").Obj())
				w.start()
				begin := time.Now()
				w.stop()
				if took := time.Since(begin); took != 0 {
					w.Errorf("the stop took %s", took)
				}
				w.wantCalls(1)
				w.wantRequests(2, "delete", "persistentvolumes")
			})
		})
	}
}

func TestDeletionsTakeTurns(t *testing.T) {
	t.Parallel()
	for name, quiet := range map[string]*fixture.PVBuilder{
		"another class":     released("quiet").Class("other"),
		"another namespace": released("quiet").BoundTo(fixture.Claim("c").Namespace("other").UID("c").Obj()),
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.answer = func(string) error {
					time.Sleep(time.Second)
					return nil
				}
				for i := range 50 {
					w.add(released(fmt.Sprint("crowd-", i)).Obj())
				}
				w.start()
				w.add(quiet.Obj())
				w.pass(2 * time.Second)
				w.wantPV("quiet", false)
			})
		})
	}
}

func TestRecoveryWakesDeletions(t *testing.T) {
	inWorld(t, func(w *world) {
		var repaired atomic.Bool
		w.answer = func(string) error {
			if repaired.Load() {
				return nil
			}
			return status.Error(codes.Internal, "the backend is down")
		}
		w.add(released("old").Obj())
		w.start()
		w.pass(10 * time.Minute) // its next attempt is minutes away
		w.add(released("new").Obj())
		repaired.Store(true)
		w.pass(10 * time.Second)
		w.wantPV("old", false)
	})
}

func TestQueueTimeIsObserved(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(released("pv").Obj())
		w.start()
		families, err := w.metrics.Gather()
		w.check(err)
		var observed uint64
		for _, family := range families {
			if strings.Contains(family.GetName(), "queue") {
				observed += family.GetMetric()[0].GetHistogram().GetSampleCount()
			}
		}
		if observed != 1 {
			w.Errorf("%d waits were observed, want 1", observed)
		}
	})
}
