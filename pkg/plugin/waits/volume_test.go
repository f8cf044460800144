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

func inSubDir(name, subDir string) *corev1.PersistentVolume {
	pv := fixture.PV(name).ProvisionedBy("d").Phase(corev1.VolumeReleased).Handle("nas#export#" + subDir + "#" + name).Obj()
	pv.Spec.CSI.VolumeAttributes = map[string]string{"server": "nas", "share": "export", "subDir": subDir}
	return pv
}

func TestOnlyCSIProvisionerKeepsAVolumeForWhatIsInsideIt(t *testing.T) {
	t.Parallel()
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

func TestOnlyPVsOfItsNodeKeepAVolumeInNodeDeployment(t *testing.T) {
	t.Parallel()
	onNode := func(node string, pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: "node", Operator: corev1.NodeSelectorOpIn, Values: []string{node}}},
		}}}}
		return pv
	}
	static := fixture.PV("inner").NFS("nas", "/export/k8s/a").Phase(corev1.VolumeBound).Policy(corev1.PersistentVolumeReclaimRetain)
	for name, tc := range map[string]struct {
		inner    *corev1.PersistentVolume
		wantKept bool
	}{
		"on its node":     {onNode("here", inSubDir("inner", "k8s/a")), true},
		"on every node":   {inSubDir("inner", "k8s/a"), true},
		"on another node": {onNode("there", inSubDir("inner", "k8s/a")), false},
		"with nfs source": {static.Obj(), false},
	} {
		pvs := []*corev1.PersistentVolume{onNode("here", inSubDir("outer", "k8s")), tc.inner}
		objects := OnItsNode(Lists{Driver: "d", Volumes: pvs}.Objects(provisioning.Settings{}, false, time.Now()))
		if cause := objects.KeptBecause(objects.Volume("outer"), time.Now()); (cause != nil) != tc.wantKept {
			t.Errorf("%s: it is kept because %v", name, cause)
		}
	}
}
