package audit

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/setup/options"
)

func TestFailedTranslationIsNoted(t *testing.T) {
	t.Parallel()
	m := newMigration(options.NewTranslator(klog.FromContext(t.Context())))
	for name, source := range map[string]corev1.PersistentVolumeSource{
		"translated":   {AWSElasticBlockStore: &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://a/vol-1"}},
		"misspelled":   {AWSElasticBlockStore: &corev1.AWSElasticBlockStoreVolumeSource{VolumeID: "aws://a/b/vol-2"}},
		"not-migrated": {NFS: &corev1.NFSVolumeSource{}},
	} {
		pv := &corev1.PersistentVolume{Spec: corev1.PersistentVolumeSpec{PersistentVolumeSource: source}}
		pv.Name = name
		if _, err := m.toCSI(pv); (err == nil) != (name == "translated") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if notes := m.notes(); len(notes) != 1 || !strings.HasPrefix(notes[0], "PersistentVolume misspelled may use") {
		t.Errorf("notes %q, want one about the misspelled ID", notes)
	}
}
