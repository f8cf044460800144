package cluster

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// The sidecar and explain judge trimmed objects, and status whole ones. Each annotation that a row of the guards names
// is tried with values of each kind, on the judged volume and on its twin.
func TestGuardsJudgeWholeAndTrimmedObjectsAlike(t *testing.T) {
	t.Parallel()
	settings, now := provisioning.Settings{Driver: testDriver}, time.Now()
	judge := func(pv, twin *corev1.PersistentVolume) (deleteguard.Action, string) {
		factsOf := func(pv *corev1.PersistentVolume) deleteguard.PVFacts {
			v := deleteguard.VolumeOf(settings, pv, pv.Spec.CSI.VolumeHandle, nil, now)
			return deleteguard.PVFacts{Settings: settings, Now: now, Volume: v, Delay: settings.DeletionDelay(pv, nil, now)}
		}
		f := factsOf(pv)
		if other := factsOf(twin); f.Volume.SharesData(other.Volume) {
			f.Twins = []*deleteguard.Twin{deleteguard.NewTwin(other)}
		}
		v := deleteguard.Judge(f)
		return v.Action, v.Guard.Type
	}
	trimmed := func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		object, err := newTrimmer(testDriver, "").pv(pv.DeepCopy())
		if err != nil {
			t.Fatal(err)
		}
		return asPV(object)
	}
	objected := map[string]bool{}
	for _, attributes := range []map[string]string{
		nil, {"server": "nas", "share": "e", "subDir": "dir", "onDelete": "archive"}, {"source": "//nas/e", "subdir": "dir"}, {"shareName": "dir"},
	} {
		released := func(name string) *corev1.PersistentVolume {
			pv := fixture.PV(name).ProvisionedBy(testDriver).Handle("a#b#dir#"+name).Phase(corev1.VolumeReleased).
				BoundTo(fixture.Claim(name).UID(name).Obj()).Annotation(wellknown.AnnDeleteDelay, "1s").Obj()
			pv.Spec.CSI.VolumeAttributes, pv.Status.LastPhaseTransitionTime = attributes, &metav1.Time{Time: now.Add(-time.Minute)}
			return pv
		}
		for _, key := range deleteguard.Annotations() {
			for _, value := range []string{"true", "1h", "fs-1:/dir"} {
				annotated, bound := released("a"), released("b")
				annotated.Annotations[key], bound.Annotations[key], bound.Status.Phase = value, value, corev1.VolumeBound
				for _, pair := range [][2]*corev1.PersistentVolume{{annotated, bound}, {annotated, released("b")}, {released("b"), annotated}} {
					action, kind := judge(pair[0], pair[1])
					objected[kind] = true
					if gotAction, gotKind := judge(trimmed(pair[0]), trimmed(pair[1])); gotAction != action || gotKind != kind {
						t.Errorf("%s=%s, %v: whole %d by %q, trimmed %d by %q", key, value, attributes, action, kind, gotAction, gotKind)
					}
				}
			}
		}
	}
	for _, kind := range []string{deleteguard.DriverMatches, "DeleteDelayOver", "DirectoryUnshared", "NoDoubtfulTwin"} {
		if !objected[kind] {
			t.Errorf("guard %s has never objected", kind)
		}
	}
}
