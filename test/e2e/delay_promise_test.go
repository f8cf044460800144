package e2e

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/memdriver"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// awaitPromise waits until the volume is released, and an event gives the end of its delay.
func (s *environment) awaitPromise(pv string, delay time.Duration) {
	s.t.Helper()
	released := s.awaitPV(pv, "is released", isReleased).Status.LastPhaseTransitionTime
	s.awaitPVEvent(pv, corev1.EventTypeNormal, released.Add(delay).UTC().Format(time.RFC3339))
}

// The event has promised 72 hours. Then what set the delay goes missing, which permits no deletion.
func TestPromisedDelayOutlastsItsSource(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ flag, annotation string }{
		"the class is created again": {"0", "72h"},
		"the flag is dropped":        {"72h", ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			s.startInPod("--delete-delay=" + tc.flag)
			class := s.Class(t, fixture.Class("c"))
			data := s.createAndFill("data", class)
			if tc.annotation != "" {
				s.setDeleteDelay(class, tc.annotation)
				s.passBy() // Classes and PersistentVolumes have separate caches.
			}
			s.DeleteClaim(t, "data")
			s.awaitPromise(data.pv.Name, 72*time.Hour)

			s.createClassAgain(class, fixture.Class("c"))
			s.passBy()
			s.wantIntact(data)
			s.killIdle()
			s.startInPod()
			s.passBy()
			s.wantIntact(data)
			s.setDeleteDelay(class, "0")
			s.Empty(t)
		})
	}
}

// A backup tool restores the claim with its volumeName, and with a new UID.
func TestVolumeIsKeptForAClaimThatAsksForItByName(t *testing.T) {
	t.Parallel()
	for _, delay := range []string{"0", "24h"} {
		t.Run("delay "+delay, func(t *testing.T) {
			t.Parallel()
			s := withFiles(t, memdriver.Habits{})
			s.startInPod()
			class := s.Class(t, fixture.Class("c"))
			data := s.createAndFill("data", class)
			s.killIdle()
			s.setDeleteDelay(class, delay)
			s.removeClaims("data")
			s.awaitPV(data.pv.Name, "is released", isReleased)
			s.Claim(t, fixture.Claim("data").Class(class).Volume(data.pv.Name))
			s.startInPod()
			s.passBy()
			s.setDeleteDelay(class, "0")
			s.awaitVerdict(data.pv.Name, mentioning("claimRef"))
			s.passBy()
			s.wantIntact(data)

			s.changePV(data.pv.Name, func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID, pv.Spec.ClaimRef.ResourceVersion = "", "" })
			// kube-controller-manager would look at the claim again only after 15 s.
			claims := s.Client.CoreV1().PersistentVolumeClaims(s.Namespace)
			if err := cluster.Modify(t.Context(), "data", claims.Get, claims.Update, func(claim *corev1.PersistentVolumeClaim) {
				claim.Labels["restored"] = "true"
			}); err != nil {
				t.Fatal(err)
			}
			s.Bound(t, "data")
			s.wantIntact(data)
			s.DeleteClaim(t, "data")
			s.Empty(t)
		})
	}
}

// createReleased creates a PersistentVolume of the driver whose claim is gone, with the annotation unless delay is empty.
func (s *environment) createReleased(name, class, delay string) *corev1.PersistentVolume {
	s.t.Helper()
	b := fixture.PV(name + "-" + s.Namespace).ProvisionedBy(s.Driver.Name()).Class(class).
		BoundTo(fixture.Claim(name).Namespace(s.Namespace).UID("uid-of-" + name).Obj())
	if delay != "" {
		b.Annotation(wellknown.AnnDeleteDelay, delay)
	}
	pvs := s.Client.CoreV1().PersistentVolumes()
	pv := cluster.Create(s.t, pvs.Create, b.Obj())
	s.cleanUp(func(ctx context.Context) error { return pvs.Delete(ctx, pv.Name, metav1.DeleteOptions{}) })
	return pv
}

// Earlier releases copied the delay of a class only to new PersistentVolumes, and that of the flag to none.
func TestVolumesThatWaitedUnderAnEarlierReleaseWaitOn(t *testing.T) {
	t.Parallel()
	s := withDriver(t, memdriver.Config{})
	plain, annotated := s.Class(t, fixture.Class("plain")), s.Class(t, fixture.Class("annotated"))
	s.setDeleteDelay(annotated, "72h")
	waiting := map[*corev1.PersistentVolume]time.Duration{
		s.createReleased("by-flag", plain, ""):                   24 * time.Hour,
		s.createReleased("by-flag-without-class", "gone", ""):    24 * time.Hour,
		s.createReleased("by-class", annotated, "72h"):           72 * time.Hour,
		s.createReleased("older-than-annotation", annotated, ""): 72 * time.Hour,
		s.createReleased("with-outdated-copy", annotated, "1s"):  72 * time.Hour,
		s.createReleased("by-copy-without-class", "gone", "48h"): 48 * time.Hour,
	}
	for pv := range waiting {
		s.awaitPV(pv.Name, "is released", isReleased)
	}
	s.startInPod("--delete-delay=24h")
	for pv, delay := range waiting {
		s.awaitPromise(pv.Name, delay)
	}
	s.passBy()
	for pv := range waiting {
		if calls := s.deletesOf(pv); len(calls) > 0 {
			t.Errorf("%s is deleted: %v", pv.Name, calls)
		}
		s.deletePV(pv.Name)
	}
	s.Empty(t)
}

// kube-controller-manager polls each waiting volume. At its default rate limit, 400 of them delay the claims of all drivers.
func TestManyWaitingVolumesGetAWarning(t *testing.T) {
	cluster.Long(t, "it creates 400 PersistentVolumes") // It runs alone, because the sidecars of all tests read them.
	const waiting, tolerated = 400, 150
	s := withDriver(t, memdriver.Config{})
	o := s.Options("--delete-delay=24h")
	o.Env = deploymentPodEnvironment(t, s.World)
	s.sidecar = sidecar.Start(t, o)
	class := s.Class(t, fixture.Class("c"))
	pollsOnlyReusedNames := s.Cluster.Has(cluster.Feature{Since: "1.36"})
	var pvs []string
	grow := func(to int) {
		for len(pvs) < to {
			name := fmt.Sprint("data-", len(pvs))
			if pollsOnlyReusedNames {
				s.Claim(t, fixture.Claim(name).Class("none"))
			}
			pvs = append(pvs, s.createReleased(name, class, "").Name)
		}
		s.awaitSample(fmt.Sprint("controller_persistentvolume_delete_delayed_polled ", to))
	}
	warnedIn := func(namespace string) (objects []string) {
		selector := metav1.ListOptions{FieldSelector: "type=Warning,reason=TooManyDelayedVolumes"}
		for _, event := range must[*corev1.EventList](t)(s.Client.CoreV1().Events(namespace).List(t.Context(), selector)).Items {
			if name := event.InvolvedObject.Name; namespace == s.Namespace || slices.Contains(pvs, name) {
				if !strings.Contains(event.Message, "--kube-api-qps") {
					t.Fatalf("the warning has no way out: %s", event.Message)
				}
				objects = append(objects, name)
			}
		}
		return objects
	}

	grow(tolerated)
	s.passBy()
	if warned := slices.Concat(warnedIn(s.Namespace), warnedIn(metav1.NamespaceDefault)); len(warned) > 0 {
		t.Errorf("warnings on %v while only %d volumes wait", warned, tolerated)
	}
	grow(waiting)
	await.Eventually(t, "the pod and each further volume have a warning", func(context.Context) (bool, error) {
		return len(warnedIn(s.Namespace)) > 0 && len(warnedIn(metav1.NamespaceDefault)) >= waiting-tolerated, nil
	})
	s.setDeleteDelay(class, "0")
	s.awaitOnlyPVs()
	s.awaitSample("controller_persistentvolume_delete_delayed_polled 0")
}
