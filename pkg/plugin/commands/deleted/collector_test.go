package deleted

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/workload"
)

const (
	mayastor     = "io.openebs.csi-mayastor"
	collectorOff = "--enable-orphan-vol-gc=false"
)

func ofMayastor(w *world) { w.pv.Spec.CSI.Driver = mayastor }

// controllerPod adds a pod with a sidecar and the driver, which has that argument.
func controllerPod(driver, argument string) change {
	return func(w *world) {
		p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{
			{Name: "csi-provisioner"}, {Name: "driver", Args: []string{"--name=" + driver, argument}},
		}}}
		deployed := &locate.Deployed{Workload: workload.Of(p), Container: &p.Spec.Containers[0], Pods: []*corev1.Pod{p}}
		w.inventory.Sidecars = append(w.inventory.Sidecars, deployed)
	}
}

func TestNoCommandPromisesAVolumeThatItsDriverCollects(t *testing.T) {
	t.Parallel()
	for name, accident := range map[string]change{
		"the PVC is Terminating":       bothDeleted,
		"the PVC is gone":              forcedOut,
		"the PV has Retain":            all(bothDeleted, retained),
		"the PVC is healthy":           all(boundTo("data"), pvDeleted),
		"the pod has no such flag":     all(bothDeleted, controllerPod(mayastor, "-v")),
		"only one pod turns it off":    all(bothDeleted, controllerPod(mayastor, collectorOff), controllerPod(mayastor, "--enable-orphan-vol-gc=true")),
		"another driver has that flag": all(bothDeleted, controllerPod(driverName, collectorOff)),
	} {
		s := simulate(t, accident, ofMayastor)
		outputs := map[string]string{"deleted": onScreen(s.world.list(""), true)}
		if d := s.world.describe(types.NamespacedName{Namespace: "team", Name: "data"}); len(d.Paragraphs) > 0 {
			outputs["explain"] = strings.Join(d.Paragraphs, " ")
		}
		for _, command := range []string{"data", "data --reserve-now", "data --restart"} {
			_, outputs[command] = s.undelete(command)
		}

		expectOnlyAdviceToCopy(t, name, s.writes, outputs)
	}
}

func TestMayastorVolumeIsRescuedIfTheCollectorIsNoDanger(t *testing.T) {
	t.Parallel()
	simulate(t, bothDeleted, ofMayastor, controllerPod(mayastor, collectorOff)).want("data", "exit 1 retained+Retain", "has been recreated")
	simulate(t, heldByWeb, ofMayastor).want(pasted, "exit 0 bound+Retain", "")
}

func TestNoRestartEndangersACollectedVolume(t *testing.T) {
	t.Parallel()
	for name, accident := range map[string]change{
		"of another PVC":     all(noVolumes, heldClaim("data"), heldClaim("wal"), pod("db", "data", "wal")),
		"of the same name":   all(recreatedByWeb, second, attached, pvFinalizer(attacher), retained),
		"the interim volume": recreatedByWeb,
	} {
		s := simulate(t, accident, pvDeleted, ofMayastor)
		for _, command := range []string{"pv/old-data", pasted} {
			_, output := s.undelete(command)
			if len(s.deletions) > 0 || strings.Contains(output, "--if-uid") || strings.Contains(output, "patch pv "+s.world.pv.Name) {
				t.Errorf("%s: it has deleted %v, and says:\n%s", name, s.deletions, output)
			}
		}
	}
}
