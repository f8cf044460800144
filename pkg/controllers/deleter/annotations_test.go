package deleter

import (
	"errors"
	"fmt"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

var classResource = storagev1.SchemeGroupVersion.WithResource("storageclasses")

func classWithDelay(delay string) *storagev1.StorageClass {
	class := fixture.Class("c").Obj()
	class.Annotations = map[string]string{wellknown.AnnDeleteDelay: delay}
	return class
}

func TestPromisedDelayLastsUntilItIsCopied(t *testing.T) {
	inWorld(t, func(w *world) {
		accept := w.refuse("patch", "persistentvolumes", errors.New("no connection"))
		w.add(released("pv").Class("c").Phase(corev1.VolumeBound).Obj())
		w.start()
		w.add(classWithDelay("24h"))
		w.check(w.client.Tracker().Delete(classResource, "", "c"))
		w.pass(0)
		w.update(releasedAgo(released("pv").Class("c"), 0))
		w.pass(time.Minute)
		accept()
		w.pass(time.Hour)
		if got := w.pv("pv").Annotations[wellknown.AnnDeleteDelay]; got != "24h" {
			w.Errorf("the copy is %q", got)
		}
		w.pass(day)
		w.wantCallsAt(day)
	})
}

func TestBoundVolumesFollowTheDelayOfTheirClass(t *testing.T) {
	inWorld(t, func(w *world) {
		pv := released("pv").Class("c").Phase(corev1.VolumeBound).Obj()
		w.add(classWithDelay("1h"), pv)
		w.start()
		w.wantOnePatchEach(pv)
		w.client.ClearActions()
		for _, delay := range []string{"1h", "72h", "0"} {
			w.check(w.client.Tracker().Update(classResource, classWithDelay(delay), ""))
			if w.pass(0); w.pv("pv").Annotations[wellknown.AnnDeleteDelay] != delay {
				w.Errorf("the class has %s, and the PersistentVolume %v", delay, w.pv("pv").Annotations)
			}
		}
		w.wantRequests(2, "patch", "persistentvolumes")
	})
}

func TestOutdatedClassShortensNoCopy(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(classWithDelay("5s"), released("pv").Class("c").Phase(corev1.VolumeBound).Annotation(wellknown.AnnDeleteDelay, "1h").Obj())
		w.fillAndFreeze()
		w.check(w.client.Tracker().Delete(classResource, "", "c"))
		w.start()
		w.wantRequests(0, "patch", "persistentvolumes")
	})
}

func TestClassIsReadFromTheAPIServer(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		err   error
		calls int
	}{
		"it has got a delay":   {},
		"it cannot be read":    {err: errors.New("no connection")},
		"it must not be read ": {apierrors.NewForbidden(classResource.GroupResource(), "c", errors.New("no rule")), 1},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				if tc.err != nil {
					w.refuse("get", "storageclasses", tc.err)
				}
				w.add(releasedAgo(released("pv").Class("c"), 0))
				w.fillAndFreeze()
				w.add(classWithDelay("24h"))
				w.start()
				w.pass(time.Hour)
				w.wantCalls(tc.calls)
			})
		})
	}
}

// Only the claim of the old name is read from the API server.
func TestClaimOfAnyNameHoldsTheVolumeThatItAsksFor(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		namespace, name string
		cached          bool
		calls           int
	}{{"default", "copy", true, 0}, {"default", "pv", false, 0}, {"other", "copy", true, 1}} {
		t.Run(fmt.Sprint(tc), func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = delayOfADay
				claim := fixture.Claim(tc.name).UID("restored").Volume("pv").Obj()
				claim.Namespace = tc.namespace
				w.add(releasedAgo(released("pv"), 2*day))
				if !tc.cached {
					w.fillAndFreeze()
				}
				w.add(claim)
				w.start()
				w.pass(time.Hour)
				w.wantCalls(tc.calls)
				w.wantEvents(3*(1-tc.calls), "kubectl patch pv pv ", "test, path: /spec/claimRef/uid, value: 'claim-pv'", "value: 'restored'")
			})
		})
	}
}
