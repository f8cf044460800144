package deleter

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// These steps of a story stand in the place of a value of the class's annotation.
const (
	noAnnotation = "the class has no annotation"
	noClass      = "the class is deleted"
	restart      = "the sidecar restarts"
)

// playDelay gives class "c" the delay, or takes one of the steps above.
func (w *world) playDelay(step string) {
	w.Helper()
	defer w.pass(time.Second)
	classes, class := w.client.StorageV1().StorageClasses(), classWithDelay(step)
	switch step {
	case restart:
		w.stop()
		w.start()
		return
	case noClass:
		w.check(classes.Delete(w.Context(), "c", metav1.DeleteOptions{}))
		return
	case noAnnotation:
		class.Annotations = nil
	}
	stored, err := classes.Get(w.Context(), "c", metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		class.UID = types.UID(time.Now().String())
		w.add(class)
		return
	}
	stored.Annotations = class.Annotations
	_, err = classes.Update(w.Context(), stored, metav1.UpdateOptions{})
	w.check(err)
}

func (w *world) editPV(edit func(*corev1.PersistentVolume)) {
	w.Helper()
	pv := w.pv("pv")
	edit(pv)
	w.update(pv)
}

func (w *world) wantCopy(want string) {
	w.Helper()
	if got := w.pv("pv").Annotations[wellknown.AnnDeleteDelay]; got != want {
		w.Errorf("the PersistentVolume has the delay %q, want %q", got, want)
	}
}

// withOwnDelay returns the released volume "pv" of class "c". An empty value is no annotation.
func withOwnDelay(value string) *fixture.PVBuilder {
	if value == "" {
		return released("pv").Class("c")
	}
	return released("pv").Class("c").Annotation(wellknown.AnnDeleteDelay, value)
}

func releaseNow(pv *corev1.PersistentVolume) {
	pv.Status.Phase, pv.Status.LastPhaseTransitionTime = corev1.VolumeReleased, new(metav1.Now())
}

func TestCopyOnABoundVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		own   string
		class []string
		want  string
	}{
		"days are copied as hours":                 {"", []string{"7d"}, "168h"},
		"also over the copy of an earlier release": {"7d", []string{"7d"}, "168h"},
		"its own delay survives a moment of 0":     {"720h", []string{"72h", "0", "72h"}, "720h"},
		"and stays as it was written":              {"30d", []string{"72h"}, "30d"},
		"a shorter one grows":                      {"1h", []string{"72h"}, "72h"},
		"a class gives up its delay":               {"", []string{"7d", "0"}, "0"},
		"also by being created again":              {"", []string{"72h", noClass, "1h"}, "1h"},
		"but not by removing the annotation":       {"", []string{"72h", noAnnotation}, "72h"},
		"nor if only another process has seen it":  {"", []string{"72h", noClass, restart, "1h"}, "72h"},
		"a mistake replaces no delay":              {"", []string{"72h", "72", noClass}, "72h"},
		"a mistake outlasts its chart":             {"", []string{"72", noClass, noAnnotation}, "72"},
		"a mistake is corrected":                   {"72", []string{"1h"}, "1h"},
		"a mistake is withdrawn":                   {"", []string{"72", "1w", noAnnotation}, "0"},
		"the class withdraws only its own mistake": {"1w", []string{"72", noAnnotation}, "1w"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(withOwnDelay(tc.own).Phase(corev1.VolumeBound).Obj())
				w.start()
				for _, step := range tc.class {
					w.playDelay(step)
				}
				w.wantCopy(tc.want)
			})
		})
	}
}

func TestWithdrawnMistakeDeletesNoWaitingVolume(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(classWithDelay("72"), releasedAgo(withOwnDelay(""), 0))
		w.start()
		w.playDelay(noAnnotation)
		w.pass(time.Hour)
		w.wantCalls(0)
		w.wantEvents(1+2, "Warning", `PersistentVolume pv is "72"`) // It is repeated every half hour.
	})
}

// Each volume was released nearly twenty days before the upgrade, and the earlier release took its delay for invalid.
func TestUpgradeKeepsAVolumeWithDaysUntilAValueChanges(t *testing.T) {
	t.Parallel()
	ofClass := func(value string) func(*world) { return func(w *world) { w.playDelay(value) } }
	for name, tc := range map[string]struct {
		own, class string
		change     func(*world)
	}{
		"the class gets hours":         {"7d", "7d", ofClass("480h")},
		"the class gets other days":    {"7d", "7d", ofClass("20d")},
		"the copy is an older mistake": {"1w", "7d", ofClass("20d")},
		"the volume gets other days": {"7d", noAnnotation, func(w *world) {
			w.editPV(func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnDeleteDelay] = "20d" })
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.playDelay(tc.class)
				w.add(releasedAgo(withOwnDelay(tc.own), 20*day-time.Hour))
				w.start()
				w.wantEvents(1, "Warning", "earlier release")
				for _, isNoChange := range []string{restart, noClass, tc.class} {
					w.playDelay(isNoChange)
				}
				w.wantCopy(tc.own)
				tc.change(w)
				w.wantCopy("480h")
				w.playDelay(restart)
				w.pass(time.Hour - time.Minute)
				w.wantCalls(0)
				w.pass(time.Minute)
				w.wantCalls(1)
			})
		})
	}
}

func TestOwnDelayInDaysCountsFromARelease(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(withOwnDelay("1d").Phase(corev1.VolumeBound).Obj())
		w.start()
		w.editPV(releaseNow)
		w.wantCopy("24h")
		w.pass(day + time.Minute)
		w.wantCallsAt(day)
		w.wantEvents(0, "Warning")
		w.wantRequests(0, "list", "persistentvolumeclaims")
	})
}

func TestDelayInDaysStillCountsForAWorkerThatMissedItsConversion(t *testing.T) {
	inWorld(t, func(w *world) {
		w.add(withOwnDelay("1d").Phase(corev1.VolumeBound).Obj())
		w.start()
		var released *corev1.PersistentVolume
		w.editPV(func(pv *corev1.PersistentVolume) {
			releaseNow(pv)
			released = pv.DeepCopy()
		})
		w.wantCopy("24h")

		facts := deleteguard.PVFacts{Volume: provisioning.BackingVolume{PV: released}, Now: time.Now()}
		w.controller.protector.AddDelay(&facts)
		if got := facts.Delay; got.Err != nil || got.Duration != day {
			w.Errorf("the version before the conversion has the delay %s and the error %v, want %s", got.Duration, got.Err, day)
		}
	})
}

func TestTemporaryVolumeHasNoDelay(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		edit func(*corev1.PersistentVolume)
		want time.Duration
	}{
		"a backup leaves no copy":          {func(*corev1.PersistentVolume) {}, 0},
		"a tool moves it to another claim": {func(pv *corev1.PersistentVolume) { pv.Spec.ClaimRef.UID = "lasting" }, 3 * time.Hour},
		"somebody removes the mark":        {func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnTemporary) }, 3 * time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.configure = delayOfADay
				w.add(classWithDelay("3h"), withOwnDelay("").Annotation(wellknown.AnnTemporary, "claim-pv").Phase(corev1.VolumeBound).Obj())
				w.start()
				w.wantCopy("3h")
				w.editPV(tc.edit)
				w.editPV(releaseNow)
				w.pass(4 * time.Hour)
				w.wantCallsAt(tc.want)
			})
		})
	}
}

func TestClaimIsWarnedWhenItsVolumeIsPruned(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pv       *fixture.PVBuilder
		warnings int
	}{
		"with a delay": {withOwnDelay("72h"), 1},
		"without":      {withOwnDelay(""), 0},
		"temporary":    {withOwnDelay("72h").Annotation(wellknown.AnnTemporary, "claim-pv"), 0},
		"with Retain":  {withOwnDelay("72h").Policy(retain), 0},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(w *world) {
				w.add(tc.pv.Phase(corev1.VolumeBound).Finalizer("kubernetes.io/pv-protection").Obj())
				w.start()
				w.wantEvents(0)
				w.check(w.client.CoreV1().PersistentVolumes().Delete(w.Context(), "pv", metav1.DeleteOptions{}))
				w.editPV(func(pv *corev1.PersistentVolume) { pv.Labels = map[string]string{"changed": "again"} })
				w.wantEvents(tc.warnings, "Warning DeleteDelayLost", "an administrator can run: `kubectl patch pv pv ", "Retain", "explain pv/pv")
			})
		})
	}
}

// This needs the whole controller, whose cache drops most annotations.
func TestNoRetainIsAdvisedForAPrunedVolumeOfVcluster(t *testing.T) {
	inWorld(t, func(w *world) {
		pv := withOwnDelay("72h").Annotation("vcluster.loft.sh/host-pv", "pv")
		w.add(pv.Phase(corev1.VolumeBound).Finalizer("kubernetes.io/pv-protection").Obj())
		w.start()
		w.check(w.client.CoreV1().PersistentVolumes().Delete(w.Context(), "pv", metav1.DeleteOptions{}))
		w.editPV(func(pv *corev1.PersistentVolume) { pv.Labels = map[string]string{"changed": "again"} })
		w.wantEvents(1, "Warning DeleteDelayLost", "without the delete delay. vcluster can delete", "Copy the files")
	})
}

func TestCopiedOptOutGoesWhenTheVolumeIsBoundAgain(t *testing.T) {
	inWorld(t, func(w *world) {
		wantOptOut := func(value, copiedFor string) {
			w.Helper()
			if got := w.pv("pv").Annotations; got[wellknown.AnnRebind] != value || got[wellknown.AnnRebindCopiedFor] != copiedFor {
				w.Errorf("the annotations are %v, want %q copied for %q", got, value, copiedFor)
			}
		}
		w.add(withOwnDelay("72h").Annotation(wellknown.AnnRebind, "false").Annotation(wellknown.AnnRebindCopiedFor, "claim-pv").Obj())
		w.start()
		wantOptOut("false", "claim-pv")
		w.editPV(func(pv *corev1.PersistentVolume) {
			pv.Spec.ClaimRef.UID, pv.Status.Phase = "restored", corev1.VolumeBound
		})
		wantOptOut("", "")
		w.editPV(func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnRebind] = "false" })
		wantOptOut("false", "")
	})
}
