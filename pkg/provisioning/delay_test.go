package provisioning

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestDeletionDelay(t *testing.T) {
	t.Parallel()
	released := time.Date(2026, 1, 2, 3, 0, 0, 0, time.UTC)
	seen := released.Add(10 * time.Minute)
	class := func(delay string) *storagev1.StorageClass {
		c := fixture.Class("c").Obj()
		c.Annotations = map[string]string{wellknown.AnnDeleteDelay: delay}
		return c
	}
	noCopy := func(pv *corev1.PersistentVolume) { delete(pv.Annotations, wellknown.AnnDeleteDelay) }
	copyOf := func(delay string) func(*corev1.PersistentVolume) {
		return func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnDeleteDelay] = delay }
	}
	temporaryFor := func(uid string) func(*corev1.PersistentVolume) {
		return func(pv *corev1.PersistentVolume) { pv.Annotations[wellknown.AnnTemporary] = uid }
	}
	// The flag says 1h, and the copy on the PersistentVolume 3h.
	for name, tc := range map[string]struct {
		class *storagev1.StorageClass
		edit  func(*corev1.PersistentVolume)
		wait  time.Duration // after released
		says  string
	}{
		"flag": {
			class: fixture.Class("c").Obj(), edit: copyOf("59m"),
			wait: time.Hour, says: "until 2026-01-02T04:00:00Z, 1h after its release (--delete-delay)",
		},
		"copy of the flag":       {edit: copyOf("60m"), wait: time.Hour, says: "--delete-delay"},
		"class is created again": {class: fixture.Class("c").Obj(), wait: 3 * time.Hour, says: "of PersistentVolume pv"},
		"copy is no duration":    {class: fixture.Class("c").Obj(), edit: copyOf("1w"), wait: -1, says: `of PersistentVolume pv is "1w"`},
		"class":                  {class: class("2h"), wait: 2 * time.Hour, says: "of StorageClass c"},
		"class without wait":     {class: class("0")},
		"class is gone":          {wait: 3 * time.Hour, says: "of PersistentVolume pv"},
		"no copy":                {edit: noCopy, wait: time.Hour, says: "--delete-delay"},
		"no time": {
			edit: func(pv *corev1.PersistentVolume) { pv.Status.LastPhaseTransitionTime = nil },
			wait: 190 * time.Minute, says: "was seen",
		},
		"bound":    {edit: func(pv *corev1.PersistentVolume) { pv.Status.Phase = corev1.VolumeBound }},
		"deleted":  {class: class("?"), edit: func(pv *corev1.PersistentVolume) { pv.DeletionTimestamp = &metav1.Time{Time: seen} }},
		"days":     {class: class("7d"), wait: 168 * time.Hour},
		"no unit":  {class: class("72"), wait: -1, says: `"72", which is not a duration`},
		"empty":    {class: class(""), wait: -1, says: "not a duration"},
		"negative": {class: class("-1h"), wait: -1, says: "not a duration"},

		"an earlier release has copied days": {class: class("7d"), edit: copyOf("7d"), wait: -1, says: "earlier release"},
		"and has not updated them":           {class: class("3d"), edit: copyOf("1w"), wait: -1, says: "earlier release"},
		"and their class is gone":            {edit: copyOf("7d"), wait: -1, says: "earlier release"},
		"their class has got hours":          {class: class("2h"), edit: copyOf("7d"), wait: 2 * time.Hour},

		"temporary":                    {class: class("2h"), edit: temporaryFor("u")},
		"temporary, with the flag":     {edit: temporaryFor("u")},
		"moved from a temporary claim": {edit: temporaryFor("earlier"), wait: 3 * time.Hour},
	} {
		pv := fixture.PV("pv").Phase(corev1.VolumeReleased).BoundTo(fixture.Claim("c").UID("u").Obj()).
			Finalizer(wellknown.FinalizerPV).Annotation(wellknown.AnnDeleteDelay, "3h").Obj()
		pv.Status.LastPhaseTransitionTime = &metav1.Time{Time: released}
		if tc.edit != nil {
			tc.edit(pv)
		}
		d := Settings{DeleteDelay: time.Hour}.DeletionDelay(pv, tc.class, seen)
		end := released.Add(tc.wait)
		before, after := d.Holds(end.Add(-time.Second)), d.Holds(end)
		if before != (tc.wait != 0) || after != (tc.wait < 0) || !strings.Contains(d.String(), tc.says) {
			t.Errorf("%s: holds before %s: %v, then: %v; %s", name, end, before, after, d)
		}
	}
}
