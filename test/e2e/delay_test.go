package e2e

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// withDeleteDelay starts a sidecar whose delay no test outlasts.
func withDeleteDelay(t *testing.T, r rights) *environment {
	t.Helper()
	return newEnvironment(t, feature{}, r, "--delete-delay=24h")
}

// awaitPVEvent returns all events of the PersistentVolume, once one has the type and the text.
func (s *environment) awaitPVEvent(pv, kind, text string) (events []corev1.Event) {
	s.t.Helper()
	await.Eventually(s.t, pv+" has an event with "+text, func(ctx context.Context) (bool, error) {
		list, err := s.Client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.name=" + pv})
		if err != nil {
			return false, err
		}
		events = list.Items
		return slices.ContainsFunc(events, func(e corev1.Event) bool { return e.Type == kind && strings.Contains(e.Message, text) }), nil
	})
	return events
}

func (s *environment) awaitSample(sample string) (page string) {
	s.t.Helper()
	await.Eventually(s.t, "the metrics have "+sample, func(ctx context.Context) (_ bool, err error) {
		_, page, err = s.sidecar.Get(ctx, "/metrics")
		return strings.Contains(page, sample+"\n"), err
	})
	return page
}

func (s *environment) deletePV(name string) {
	s.t.Helper()
	if err := s.Client.CoreV1().PersistentVolumes().Delete(s.t.Context(), name, metav1.DeleteOptions{}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *environment) wantVolumeCount(want int) {
	s.t.Helper()
	if got := s.Driver.Volumes(); len(got) != want {
		s.t.Errorf("the driver has the volumes %v, want %d", got, want)
	}
}

// One event gives the time, also across a restart. The wait is no failure, and deleting the PersistentVolume ends it.
func TestDeleteDelayOutlastsARestart(t *testing.T) {
	t.Parallel()
	s := withDeleteDelay(t, shippedRights(t, baseRights))
	class := s.defaultClass()
	pv := s.releaseNew("data", class)
	s.awaitPVEvent(pv.Name, "Normal", pv.Status.LastPhaseTransitionTime.Add(24*time.Hour).UTC().Format(time.RFC3339))
	s.sidecar.Kill()
	s.sidecar = s.start()

	later := s.releaseNew("later", class)
	s.awaitPVEvent(later.Name, "Normal", "ends the wait")
	if events := s.awaitPVEvent(pv.Name, "Normal", "ends the wait"); len(events) != 1 || events[0].Count != 1 {
		t.Errorf("want one event, got %v", events)
	}
	page := s.awaitSample(`controller_persistentvolume_delete_delayed{class="` + class + `"} 2`)
	if strings.Contains(page, "delete_failed_total{") || strings.Contains(page, `delete_failing{class="`+class) {
		t.Errorf("the wait counts as a failure:\n%s", page)
	}
	s.wantVolumeCount(2)
	s.deletePV(pv.Name)
	s.deletePV(later.Name)
	s.Empty(t)
}

// The annotation of the class wins over the flag, and keeps the volume while it is no duration.
func TestDeleteDelayOfAClass(t *testing.T) {
	t.Parallel()
	s := withDeleteDelay(t, shippedRights(t, baseRights))
	class := s.defaultClass()
	s.setDeleteDelay(class, "1w")
	pv := s.releaseNew("data", class)
	s.awaitPVEvent(pv.Name, "Warning", `"1w", which is not a duration`)
	s.awaitSample(`controller_persistentvolume_delete_failing{class="` + class + `"} 1`)

	ws := manual.NewWorkstation(t, s.World)
	ws.Values["CLASS"] = class
	ws.Run(ws.Command("delete-delay.md", "kubectl annotate"))
	s.awaitPVEvent(pv.Name, "Normal", "72h after its release")
	s.wantVolumeCount(1)

	released := pv.Status.LastPhaseTransitionTime.Time
	delay := time.Since(released) + 2*time.Second
	s.setDeleteDelay(class, delay.String())
	s.Empty(t)
	for _, call := range s.Driver.Calls() {
		if call.Method == "DeleteVolume" && call.Begin.Before(released.Add(delay)) {
			t.Errorf("DeleteVolume at %s, before %s", call.Begin, released.Add(delay))
		}
	}
}

// Class and claim are pruned together. A second PersistentVolume with the handle has no delay, and waits too.
func TestDeleteDelayOutlastsItsClassAndHoldsTheHandle(t *testing.T) {
	t.Parallel()
	s := newEnvironment(t, feature{}, shippedRights(t, baseRights))
	class := fixture.Class("c-" + s.Namespace).Provisioner(s.Driver.Name()).Obj()
	class.Annotations = map[string]string{wellknown.AnnDeleteDelay: "24h"}
	cluster.Create(t, s.Client.StorageV1().StorageClasses().Create, class)
	pv := s.releaseNew("data", class.Name)
	if err := s.Client.StorageV1().StorageClasses().Delete(t.Context(), class.Name, metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	s.awaitPVEvent(pv.Name, "Normal", "of PersistentVolume "+pv.Name)

	twin := fixture.PV("twin-" + s.Namespace).ProvisionedBy(s.Driver.Name()).Handle(pv.Spec.CSI.VolumeHandle).
		BoundTo(fixture.Claim("gone").Namespace(s.Namespace).UID("gone").Obj()).Obj()
	twin.UID = ""
	cluster.Create(t, s.Client.CoreV1().PersistentVolumes().Create, twin)
	s.awaitPVEvent(twin.Name, "Normal", pv.Name+", which waits for its delete delay")
	s.wantVolumeCount(1)
	s.deletePV(pv.Name)
	s.Empty(t)
}

func TestDeleteDelayRestoresTheFinalizer(t *testing.T) {
	t.Parallel()
	s := withDeleteDelay(t, shippedRights(t, baseRights))
	pv := s.releaseNew("data", s.defaultClass())
	pvs := s.Client.CoreV1().PersistentVolumes()
	if err := cluster.Modify(t.Context(), pv.Name, pvs.Get, pvs.Update, func(live *corev1.PersistentVolume) { live.Finalizers = nil }); err != nil {
		t.Fatal(err)
	}
	s.awaitPV(pv.Name, "has the finalizer", func(pv *corev1.PersistentVolume) bool { return slices.Contains(pv.Finalizers, wellknown.FinalizerPV) })
	s.deletePV(pv.Name)
	s.Empty(t)
}

func TestDeleteDelayWithoutTheRightToAddTheFinalizer(t *testing.T) {
	t.Parallel()
	r, _ := shippedRights(t, baseRights).without(func(r deploy.Right) bool {
		return r.Resource == "persistentvolumes" && (r.Verb == "patch" || r.Verb == "update")
	})
	s := withDeleteDelay(t, r)
	pv := s.releaseNew("data", s.defaultClass())
	s.awaitPVEvent(pv.Name, "Normal", "would keep the volume")
	s.setDeleteDelay(s.defaultClass(), "0")
	s.Empty(t)
}

// The commands of the manual stop the deletion, and a claim of the old name gets the volume.
func TestDeletionIsUndoneAsDocumented(t *testing.T) {
	t.Parallel()
	s := withDeleteDelay(t, shippedRights(t, baseRights))
	class := s.defaultClass()
	pv := s.releaseNew("data", class)
	ws := manual.NewWorkstation(t, s.World)
	ws.Values["VOLUME"] = pv.Name
	ws.Run(ws.Command("reference/undelete.md", "kubectl patch pv"))
	s.Claim(t, fixture.Claim("data").Class(class).Volume(pv.Name))
	s.Bound(t, "data")

	s.setDeleteDelay(class, "0")
	s.Claim(t, fixture.Claim("other").Class(class))
	s.Bound(t, "other")
	s.DeleteClaim(t, "other")
	s.awaitSample(`controller_persistentvolume_delete_total{class="` + class + `"} 1`)
	s.wantVolumeCount(1)
	s.DeleteClaim(t, "data")
	s.Empty(t)
}
