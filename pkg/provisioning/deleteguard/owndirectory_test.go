package deleteguard

import (
	"testing"
	"time"

	storagev1 "k8s.io/api/storage/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestHasOwnDirectory(t *testing.T) {
	t.Parallel()
	withSubDir := func(subDir string) *storagev1.StorageClass {
		return &storagev1.StorageClass{Parameters: map[string]string{"server": "nas", "subDir": subDir}}
	}
	for name, tc := range map[string]struct {
		subDir      string
		class       *storagev1.StorageClass
		handWritten bool
		want        bool
	}{
		"the driver's default":       {subDir: "pvc-1", class: withSubDir(""), want: true},
		"a pattern with the PV":      {subDir: "team/pvc-1", class: withSubDir("team/${pv.metadata.name}"), want: true},
		"the class is gone":          {subDir: "pvc-1", want: true},
		"a PVC named after the PV":   {subDir: "pvc-1", class: withSubDir("${pvc.metadata.name}")},
		"a fixed directory":          {subDir: "team", class: withSubDir("team")},
		"the class has been changed": {subDir: "team", class: withSubDir("")},
		"a hand-written name":        {subDir: "pvc-1", handWritten: true},
		"no directory":               {},
	} {
		pv := fixture.PV("pvc-1")
		if !tc.handWritten {
			pv.ProvisionedBy("nfs")
		}
		obj := pv.Obj()
		obj.Spec.CSI.VolumeHandle = "nas#export#" + tc.subDir
		obj.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "/export", "subdir": tc.subDir}
		v := VolumeOf(provisioning.Settings{}, obj, obj.Spec.CSI.VolumeHandle, tc.class, time.Time{})
		if got := HasOwnDirectory(v); got != tc.want {
			t.Errorf("%s: HasOwnDirectory = %v, want %v", name, got, tc.want)
		}
	}
}
