package workload_test

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

func TestMountsOf(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		mount, file string
		want        bool
	}{
		{"/run/csi", "/var/run/csi/socket", true},
		{"/var/run", "/run/csi/socket", true},
		{"/var/lib/csi", "/var/lib/csi/socket", true},
		{"/var", "/var/lib/csi/socket", true},
		{"/csi", "/var/csi/socket", false},
		{"/var/lib/csi", "/lib/csi/socket", false},
		{"/var", "/csi/socket", false},
		{"/var", "/run/csi/socket", false},
		{"/runtime", "/var/runtime/socket", false},
		// A volume at /var hides the image's link, so that /var/run is in the volume.
		{"/var", "/var/run/csi/socket", true},
	} {
		container := &corev1.Container{VolumeMounts: []corev1.VolumeMount{{MountPath: tc.mount}}}
		if got := len(workload.MountsOf(container, tc.file)) > 0; got != tc.want {
			t.Errorf("%s contains %s: got %t, want %t", tc.mount, tc.file, got, tc.want)
		}
	}
}
