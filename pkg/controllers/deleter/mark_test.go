package deleter

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	clienttesting "k8s.io/client-go/testing"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

var (
	errConflict = apierrors.NewConflict(pvResource.GroupResource(), "pv", errors.New("it has changed"))
	errPolicy   = apierrors.NewBadRequest("a policy allows no new annotations")
)

func TestOnlyAVolumeThatCanBeReboundIsMarked(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		annotation, value string
		mark              string
	}{
		"a plain class": {"other", "true", ""},
		"rebind":        {wellknown.AnnRebind, "true", "claim-pv"},
		"no rebind":     {wellknown.AnnRebind, "false", ""},
		"a delay":       {wellknown.AnnDeleteDelay, "1s", "claim-pv"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(fixture.Class("c").Provisioner(driverName).Annotation(tc.annotation, tc.value).Obj(), released("pv").Class("c").Obj())
				w.answer = func(string) error {
					if got := w.pv("pv").Annotations[wellknown.AnnDeletionBegun]; got != tc.mark {
						w.Errorf("during DeleteVolume the mark is %q, want %q", got, tc.mark)
					}
					return nil
				}
				w.start()
				w.pass(time.Minute)
				w.wantCalls(1)
			})
		})
	}
}

func TestNoDeletionWhileTheMarkCannotBeWritten(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		err   error
		warns bool
	}{
		"a conflict":    {errConflict, false},
		"a policy":      {errPolicy, true},
		"another error": {errors.New("no connection"), true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				accept := w.refuse("patch", "persistentvolumes", tc.err)
				w.add(fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnRebind, "true").Obj(), released("pv").Class("c").Obj())
				w.start()
				w.pass(time.Minute)
				w.wantCalls(0)
				if warnings := w.eventsWith("Warning"); len(warnings) > 0 != tc.warns {
					w.Errorf("warnings: %q", warnings)
				}
				accept()
				w.pass(5 * time.Minute)
				w.wantCalls(1)
			})
		})
	}
}

func TestPolicyAgainstTheMarkStopsNoDeletionWithoutRebinding(t *testing.T) {
	inWorld(t, func(w *world) {
		w.refuse("patch", "persistentvolumes", errPolicy)
		w.add(fixture.Class("c").Provisioner(driverName).Annotation(wellknown.AnnDeleteDelay, "1s").Obj(), released("pv").Class("c").Obj())
		w.start()
		w.pass(time.Minute)
		w.wantCalls(1)
	})
}

// Another process gives the volume to a claim just before this one removes the PersistentVolume.
func TestHandOverRemovesOnlyTheVersionThatWasJudged(t *testing.T) {
	inWorld(t, func(w *world) {
		judged, rebound := inDirectory(released("pv")), inDirectory(released("pv").Phase(corev1.VolumeBound))
		w.client.PrependReactor("delete", "persistentvolumes", func(clienttesting.Action) (bool, runtime.Object, error) {
			err := w.client.Tracker().Update(pvResource, rebound, "")
			return err != nil, nil, err
		})
		w.add(judged, inDirectory(released("neighbor").Phase(corev1.VolumeBound)))
		w.start()
		w.pass(time.Minute)
		w.wantRequests(1, "delete", "persistentvolumes")
		if pv := w.pv("pv"); pv == nil || pv.DeletionTimestamp != nil {
			w.Errorf("the PersistentVolume of the claim is removed: %v", pv)
		}
		w.wantEvents(0)
	})
}
