package waits

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/test/util/fixture"
)

func TestOnlyCSIProvisionerKeepsAVolumeForWhatIsInsideIt(t *testing.T) {
	t.Parallel()
	inSubDir := func(name, subDir string) *corev1.PersistentVolume {
		pv := fixture.PV(name).ProvisionedBy("d").Phase(corev1.VolumeReleased).Handle("nas#export#" + subDir + "#" + name).Obj()
		pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "export", "subDir": subDir}
		return pv
	}
	pvs := []*corev1.PersistentVolume{inSubDir("whole", "/"), inSubDir("outer", "k8s"), inSubDir("z", "k8s/z"), inSubDir("a", "k8s/a")}
	objects := Lists{Driver: "d", Volumes: pvs, All: pvs}.Objects(provisioning.Settings{}, false, time.Now())

	for name, cause := range map[string]string{"whole": "is a whole export", "outer": "contains the volume of PersistentVolume a"} {
		facts := VolumeFacts{Objects: objects, Volume: objects.Volume(name), Now: time.Now()}
		wait, _, _ := OfVolume(facts)
		if !strings.Contains(wait.Cause, "will keep its files") || !strings.HasSuffix(wait.Cause, cause) {
			t.Errorf("%s: the cause is %q, want it to say that the files are kept, and to end in %q", name, wait.Cause, cause)
		}

		facts.Serving.Program = retention.ExternalProvisioner
		if wait, _, verdict := OfVolume(facts); verdict.Action != deleteguard.Delete || strings.Contains(wait.Cause, "keep") {
			t.Errorf("%s: under external-provisioner, the action is %d and the cause %q", name, verdict.Action, wait.Cause)
		}
	}
}
