package provisioner

import (
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

// oneWay translates StorageClasses, but fails to translate PersistentVolumes to the in-tree form.
type oneWay struct{}

func (oneWay) TranslateClass(_ string, class *storagev1.StorageClass) (*storagev1.StorageClass, error) {
	translated := class.DeepCopy()
	translated.Provisioner = driverName
	return translated, nil
}

func (oneWay) TranslateToInTree(*corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	return nil, errors.New("odd handle")
}

func (oneWay) TranslateToCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	return pv, nil
}

func (oneWay) IsMigratable(*corev1.PersistentVolume) bool { return false }

// A volume whose PersistentVolume cannot be translated to the in-tree form is deleted by its CSI handle. If that succeeds, the
// operation ends; otherwise it continues.
func TestFailedTranslationDeletesVolume(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		deletes      []answer
		wantDeletes  int
		wantRecorded bool
		event        string
	}{
		"the clean-up succeeds": {nil, 1, false, "odd handle"},
		"the clean-up fails":    {[]answer{final, final, final, final, final}, 5, true, "orphaned"},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, func(cfg *setup) { cfg.Settings.InTree, cfg.Translator = inTreeName, oneWay{} }, func(t *testing.T, w *world) {
				w.driver.deletes = tc.deletes
				w.put(fixture.Class("legacy").UID("class-2").Provisioner(inTreeName).Obj())
				w.put(fixture.Claim("c").UID("uid-of-c").Class("legacy").For(inTreeName).Annotation(wellknown.AnnMigratedTo, driverName).Obj())
				w.pass(500 * time.Millisecond)
				calls := w.driver.deleteCalls()
				if len(calls) != tc.wantDeletes {
					t.Fatalf("%d DeleteVolume calls, want %d", len(calls), tc.wantDeletes)
				}
				if calls[0].id != "id-of-pvc-uid-of-c" {
					t.Errorf("deleted %q", calls[0].id)
				}
				if w.recorded("c") != tc.wantRecorded {
					t.Errorf("recorded %v, want %v", w.recorded("c"), tc.wantRecorded)
				}
				if len(w.events.having("Warning ProvisioningFailed", inTreeName, tc.event)) != 1 {
					t.Errorf("events: %v", w.events.having())
				}
			})
		})
	}
}

// elsewhere translates every PersistentVolume to one of another driver.
type elsewhere struct{ oneWay }

func (elsewhere) IsMigratable(pv *corev1.PersistentVolume) bool { return pv.Spec.CSI == nil }

func (elsewhere) TranslateToCSI(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
	pv = pv.DeepCopy()
	pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{Driver: "other.example.com", VolumeHandle: "h"}}
	return pv, nil
}

// An in-tree volume that is translated to another driver is not deleted, whatever its annotations are.
func TestTranslatedVolumeOfOtherDriver(t *testing.T) {
	inWorld(t, func(cfg *setup) { cfg.Settings.InTree, cfg.Translator = inTreeName, elsewhere{} }, func(t *testing.T, w *world) {
		pv := released().Annotation(wellknown.AnnProvisionedBy, inTreeName).Obj()
		pv.Spec.PersistentVolumeSource = corev1.PersistentVolumeSource{GCEPersistentDisk: &corev1.GCEPersistentDiskVolumeSource{PDName: "disk"}}
		w.put(pv)
		w.pass(time.Minute)
		w.deletes(0, true)
		if len(w.events.having("Warning VolumeFailedDelete", "other.example.com")) == 0 {
			t.Errorf("events: %v", w.events.having())
		}
	})
}

const ebsDriver, ebsPlugin, ebsZone = "ebs.csi.aws.com", "kubernetes.io/aws-ebs", "topology.ebs.csi.aws.com/zone"

// onEBSNode is onNode for a driver that replaces an in-tree plugin, and reports its zone under that key.
func onEBSNode(key string) func(*setup) {
	return func(cfg *setup) {
		onNode(cfg)
		cfg.Node.Topology.Segments = map[string]string{key: "here"}
		cfg.Settings.Driver, cfg.Settings.InTree = ebsDriver, ebsPlugin
		cfg.Translator = options.NewTranslator(klog.Logger{})
	}
}

func inTreeEBS(pv *corev1.PersistentVolume, id, zone string) *corev1.PersistentVolume {
	pv.Annotations = map[string]string{wellknown.AnnProvisionedBy: ebsPlugin, wellknown.AnnMigratedTo: ebsDriver}
	pv.Spec.CSI, pv.Spec.AWSElasticBlockStore = nil, &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: id}
	pv.Spec.NodeAffinity = affinity(zone)
	pv.Spec.NodeAffinity.Required.NodeSelectorTerms[0].MatchExpressions[0].Key = corev1.LabelTopologyZone
	return pv
}

func TestInTreeVolumeIsDeletedByItsNode(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		id, zone string
		deletes  int
		warns    bool
	}{
		"in this zone":    {"vol-1", "here", 1, false},
		"in another zone": {"vol-1", "there", 0, false},
		"untranslatable":  {"aws://here/no/volume", "here", 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, onEBSNode(ebsZone), func(t *testing.T, w *world) {
				w.put(inTreeEBS(released().Obj(), tc.id, tc.zone))
				w.pass(time.Minute)
				w.deletes(tc.deletes, tc.deletes == 0)
				if warnings := w.events.having("Warning"); (len(warnings) > 0) != tc.warns {
					t.Errorf("Warnings: %v", warnings)
				}
			})
		})
	}
}

func TestInTreeVolumeProtectsItsHandleOnItsNode(t *testing.T) {
	t.Parallel()
	for _, key := range []string{ebsZone, corev1.LabelTopologyZone} {
		t.Run(key, func(t *testing.T) {
			inWorld(t, onEBSNode(key), func(t *testing.T, w *world) {
				inUse := inTreeEBS(fixture.PV("other").UID("other").Phase(corev1.VolumeBound).Obj(), "vol-1", "here")
				w.put(inUse)
				w.put(released().ProvisionedBy(ebsDriver).Handle("vol-1").Obj())
				w.pass(time.Minute)
				if calls := w.driver.deleteCalls(); len(calls) > 0 {
					t.Errorf("a volume that is in use was deleted: %v", calls)
				}
				if !w.c.instance.Owns(inUse) {
					t.Error("the PersistentVolume would not end its operation")
				}
			})
		})
	}
}
