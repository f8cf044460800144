package provisioner

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestLostNodeReschedulesOpenOperation(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		node      string
		answer    answer
		meanwhile func(w *world)
		// The claim is rescheduled between these times. Without goesOn, the driver is not called after the loss.
		from, until time.Duration
		goesOn      bool
	}{
		"an idle driver, after one spacing": {node: "a", answer: away, from: 10 * time.Second, until: 11 * time.Second},
		"local storage, after one spacing":  {node: localNode, answer: timedOut, from: 10 * time.Second, until: 11 * time.Second},
		"a driver at work, after an hour":   {node: "a", answer: timedOut, from: time.Hour, until: 66 * time.Minute, goesOn: true},
		"a restart, after three spacings": {
			node: "a", answer: aborted, meanwhile: (*world).restart, from: 29 * time.Second, until: 45 * time.Second, goesOn: true,
		},
		"a changed class, at once": {node: "a", answer: timedOut, meanwhile: func(w *world) { w.recreateClass(corrected) }},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := &zones{}
			inWorld(t, nodes.use, func(t *testing.T, w *world) {
				w.driver.answers(always(tc.answer)...)
				w.claimOn(tc.node)
				nodes.gone.Store(true)
				if tc.meanwhile != nil {
					tc.meanwhile(w)
				}
				if w.pass(tc.from); tc.from > 0 && volume.SelectedNode(w.live("c")) == "" {
					t.Error("rescheduled too soon")
				}
				if w.pass(tc.until - tc.from); volume.SelectedNode(w.live("c")) != "" {
					t.Error("not rescheduled")
				}
				if calls := len(w.driver.createCalls()); (calls > 1) != tc.goesOn {
					t.Errorf("calls at %v", w.driver.at())
				}
			})
		})
	}
}

func TestVolumeOfLostNodeIsCollected(t *testing.T) {
	nodes := &zones{}
	inWorld(t, nodes.use, func(t *testing.T, w *world) {
		w.driver.answers(always(timedOut)...)
		w.claimOn("a")
		w.restart() // before the loss, so it does not shorten the wait
		nodes.gone.Store(true)
		if w.pass(20 * time.Minute); len(w.events.having("Warning", "selected node or its topology is gone")) == 0 {
			t.Errorf("no event says what the claim waits for: %v", w.events.having())
		}
		w.driver.answers(madeIn("a"))
		if w.pass(10 * time.Minute); w.pv(pvOfC) == nil || len(w.driver.deleteCalls()) != 0 {
			t.Fatalf("PersistentVolume %v, deleted %v", w.pv(pvOfC), w.driver.deleteCalls())
		}
		if diff := cmp.Diff(topology.Affinity(zoneOf("a")), w.pv(pvOfC).Spec.NodeAffinity); diff != "" {
			t.Errorf("affinity (-want +got):\n%s", diff)
		}
		if len(w.events.having("Warning VolumeUnreachable", "zone-a")) != 1 {
			t.Errorf("want one event that no node reaches the volume: %v", w.events.having())
		}
		w.reports(provisioning.ReportReplaced, 0)
	})
}

func TestUnreachableVolumeMustBeExcludedOnlyIfItsClassRebinds(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 63)
	step := "annotate PersistentVolume " + long + " with " + wellknown.AnnRebind + "=false"
	for name, tc := range map[string]struct {
		rebind string
		zones  int
		want   int
	}{
		"a class that rebinds":         {rebind: "true", zones: 1, want: 1},
		"an event that has to be cut":  {rebind: "always", zones: 30, want: 1},
		"a class that does not rebind": {rebind: "false", zones: 1},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := &zones{}
			inWorld(t, nodes.use, func(_ *testing.T, w *world) {
				class := fixture.Class(long).Provisioner(driverName).Annotation(wellknown.AnnRebind, tc.rebind).Obj()
				w.put(class)
				w.pass(0)
				nodes.gone.Store(true)
				plan := &provisioning.Plan{Class: class}
				p := &pass{
					cachedClaim: fixture.Claim(long).Obj(),
					state:       provisioning.Creating{Operation: provisioning.Operation{Plan: plan}},
				}

				w.c.warnIfUnreachable(p, fixture.PV(long).Class(long).Obj(), slices.Repeat(zoneOf(long), tc.zones))

				expectEventsOn[*corev1.PersistentVolumeClaim](w, 1, "which gives up this volume and its data")
				expectEventsOn[*corev1.PersistentVolumeClaim](w, tc.want, step)
			})
		})
	}
}

func TestRelabeledNode(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer answer
		after  time.Duration
		want   string
	}{
		"an idle driver gets the new zone":   {away, time.Second, "b"},
		"a driver at work keeps the old one": {aborted, time.Hour, "a"},
		"and gets the new one after an hour": {aborted, 66 * time.Minute, "b"},
	} {
		t.Run(name, func(t *testing.T) {
			nodes := &zones{}
			inWorld(t, nodes.use, func(t *testing.T, w *world) {
				w.driver.answers(always(tc.answer)...)
				w.claimOn("a")
				nodes.relabeled.Store(true)
				w.pass(tc.after)
				got := w.lastRequest().GetAccessibilityRequirements().GetPreferred()[0].GetSegments()
				if diff := cmp.Diff(zoneOf(tc.want)[0].GetSegments(), got); diff != "" {
					t.Errorf("preferred (-want +got):\n%s", diff)
				}
			})
		})
	}
}

func TestOrphanOfChangedClassEnds(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		answer      answer
		change      func(w *world)
		from, until time.Duration // it ends between these
	}{
		"at once":                            {answer: aborted, change: func(w *world) { w.recreateClass(corrected) }},
		"after an hour if a call is cut off": {timedOut, func(w *world) { w.recreateClass(corrected) }, 58 * time.Minute, 65 * time.Minute},
		"not for an identical class":         {aborted, func(w *world) { w.recreateClass(func(*storagev1.StorageClass) {}) }, 23 * time.Hour, 25 * time.Hour},
		"not for a deleted class":            {aborted, func(w *world) { w.remove(w.api.Class("fast")) }, 23 * time.Hour, 25 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(t *testing.T, w *world) {
				w.driver.answers(always(tc.answer)...)
				w.claim("c")
				w.pass(0)
				w.remove(w.live("c"))
				w.pass(time.Minute)
				tc.change(w)
				if w.pass(tc.from); tc.from > 0 && !w.recorded("c") {
					t.Error("ended too soon")
				}
				if w.pass(tc.until - tc.from); w.recorded("c") {
					t.Error("not ended")
				}
				w.reports(provisioning.ReportExpired, 1)
			})
		})
	}
}

func TestRetainedVolumeOfOrphanIsReported(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.recreateClass(func(class *storagev1.StorageClass) { class.ReclaimPolicy = new(corev1.PersistentVolumeReclaimRetain) })
		w.leaveOrphan()
		w.start()
		w.claim("living")
		if w.pass(time.Minute); w.pv(pvOfC) == nil {
			t.Error("no PersistentVolume")
		}
		w.reports(provisioning.ReportRetained, 1)
	})
}
