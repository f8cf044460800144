package provisioner

import (
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster/lookup"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func plainClass() *fixture.ClassBuilder { return fixture.Class("fast").Provisioner(driverName) }

func delayedClass() *fixture.ClassBuilder {
	return plainClass().Annotation(wellknown.AnnDeleteDelay, "1h").Annotation(wellknown.AnnTemporaryOwners, "DataUpload")
}

func (w *world) reserveOld() {
	w.changeOld(func(pv *corev1.PersistentVolume) {
		pv.Spec.ClaimRef.UID, pv.Status = "", phaseNow(corev1.VolumeAvailable)
	})
}

func TestRecreatedClaimIsToldOfItsEarlierVolume(t *testing.T) {
	t.Parallel()
	const normal, command = "Normal EarlierVolumeKept", "kubectl csi-provisioner undelete pv/old"
	for name, tc := range map[string]struct {
		before func(*world)
		owner  string
		want   []string // nil for no event
	}{
		"waiting":          {want: []string{normal, deadline, command}},
		"not yet released": {before: func(w *world) { w.phase("old", corev1.VolumeBound) }, want: []string{normal, "after its release", command}},
		"several":          {before: func(w *world) { w.leave("last") }, want: []string{normal, "2 earlier volumes", "pv/last"}},
		"reserved":         {before: func(w *world) { w.reserveOld(); w.leave("last") }, want: []string{"Warning EarlierVolumeKept", command}},
		"expired":          {before: func(w *world) { w.pass(2 * time.Hour) }},
		"temporary":        {owner: "DataUpload"},
		"ephemeral":        {owner: "Pod"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, nil, func(_ *testing.T, w *world) {
				w.put(delayedClass().Obj())
				w.leave("old")
				if tc.before != nil {
					tc.before(w)
				}
				claim := returning().For(driverName).Obj()
				if tc.owner != "" {
					claim.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: tc.owner, Controller: new(true)}}
				}
				w.put(claim)
				w.pass(time.Second)
				wantReads := w.expectReads()
				w.bindDataTo("pvc-uid-of-data")
				wantReads(0)
				w.pass(2 * resync)
				w.wantTold(min(len(tc.want), 1), "EarlierVolumeKept")
				if tc.want != nil {
					w.wantTold(1, tc.want...)
				}
			})
		})
	}
}

func TestSelectedNodeIsRemovedWhoeverReservedTheVolume(t *testing.T) {
	for name, tc := range map[string]struct {
		class                *fixture.ClassBuilder
		mode                 func(*setup)
		host, selected, want string
	}{
		"with a delay":             {delayedClass(), nil, "here", "there", ""},
		"with rebinding":           {rebindingClass(), nil, "here", "there", ""},
		"but not with neither":     {plainClass(), nil, "here", "there", "there"},
		"in node deployment":       {delayedClass(), onNode, "here", "there", ""},
		"but not the volume's own": {delayedClass(), onNode, "here", "here", "here"},
		"nor by another node":      {delayedClass(), onNode, "there", "there", "there"},
	} {
		t.Run(name, func(t *testing.T) {
			withEarlierVolume(t, tc.mode, func(t *testing.T, w *world) {
				w.moveOldTo(tc.host)
				w.reserveOld()
				w.put(tc.class.WaitForFirstConsumer().Obj())
				w.apply(returning().SelectedNode(tc.selected))
				w.bindDataTo("old")
				if got := w.live("data").Annotations[wellknown.AnnSelectedNode]; got != tc.want {
					t.Errorf("the selected node is %q, want %q", got, tc.want)
				}
			})
		})
	}
}

func TestSelectedNodeOfANewVolumeStays(t *testing.T) {
	inWorld(t, nil, func(t *testing.T, w *world) {
		w.put(delayedClass().WaitForFirstConsumer().Obj())
		w.apply(returning().For(driverName).SelectedNode("here"))
		pv := w.pv("pvc-uid-of-data")
		pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{}
		w.put(pv)
		w.bindDataTo(pv.Name)
		if got := w.live("data").Annotations[wellknown.AnnSelectedNode]; got != "here" {
			t.Errorf("the selected node is %q", got)
		}
	})
}

// indexSpy notices a call of the method that builds the index of volumes by the name of their claim.
type indexSpy struct {
	lookup.Cache
	used *atomic.Bool
}

func (s indexSpy) PVsOfClaimName(string, types.NamespacedName) []*corev1.PersistentVolume {
	s.used.Store(true)
	return nil
}

func TestOnlyAClassThatKeepsVolumesCostsAnIndex(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		class *fixture.ClassBuilder
		flag  time.Duration
		want  bool
	}{
		"neither a delay nor rebinding": {class: plainClass()},
		"the flag":                      {class: plainClass(), flag: time.Hour, want: true},
		"a class that overrides it":     {class: plainClass().Annotation(wellknown.AnnDeleteDelay, "0"), flag: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			var used atomic.Bool
			spy := func(s *setup) {
				s.Settings.DeleteDelay, s.Cache = tc.flag, indexSpy{s.Cache, &used}
			}
			inWorld(t, spy, func(t *testing.T, w *world) {
				w.put(tc.class.Obj())
				w.apply(returning().For(driverName))
				wantReads := w.expectReads()
				w.bindDataTo("pvc-uid-of-data")
				if !tc.want {
					wantReads(0)
				}
				if used.Load() != tc.want {
					t.Errorf("the index was used: %t", used.Load())
				}
			})
		})
	}
}
