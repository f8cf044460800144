package status

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
)

// dataWarnings says what stopping the pods of the stuck Terminating PVCs does to their data, because that is the obvious
// way to get such a PVC unstuck. PVCs with the same outcome share a warning.
func (d *driver) dataWarnings(terminating []waiter) (warnings []string) {
	byOutcome := map[retention.PodExit][]waiter{}
	for _, w := range terminating {
		hasData, heldByPods := w.claim.Spec.VolumeName != "", slices.Contains(w.claim.Finalizers, waits.FinalizerInUse)
		if w.Stuck(d.now) && hasData && heldByPods {
			outcome := d.afterPodExit(d.pvs[w.claim.Spec.VolumeName])
			byOutcome[outcome] = append(byOutcome[outcome], w)
		}
	}
	for outcome, alike := range byOutcome {
		var names []string
		for _, w := range alike {
			names = append(names, w.name)
		}
		noun := "PVCs"
		rescue := hint.Plugin("deleted -A") // It lists the PVCs, and prints the undelete command.
		if len(names) == 1 {
			noun = "PVC"
			rescue = hint.Command(remedy.UndeleteClaims(alike[0].claim.Namespace, alike[0].claim.Name))
		} else if d.namespace != "" {
			rescue = hint.Plugin("deleted -n " + d.namespace)
		}
		warning := fmt.Sprintf("once the pods of Terminating %s %s stop, %s",
			noun, waits.Enumerate(names, ", "), strings.TrimSpace(outcome.Text+". "+outcome.Detail))
		if !outcome.NeedsCopy {
			warning += " If the deletion was an accident, first run " + rescue
		}
		warnings = append(warnings, warning)
	}
	slices.Sort(warnings)
	return warnings
}

// afterPodExit says what happens to the data of a volume when its PVC is gone. pv is nil if it is missing or unreadable.
func (d *driver) afterPodExit(pv *corev1.PersistentVolume) retention.PodExit {
	sidecars := d.SidecarsOf(d.name)
	held := retention.Held{
		PV: pv, ClassUnknown: d.ClassesErr != nil, Settings: d.settings(), FlagKnown: d.delayFlag() != nil,
		Ours: d.leadership().RunsOurs(sidecars...), Original: d.original, DriverPods: locate.PodsOf(sidecars),
	}
	if pv != nil {
		held.Class = d.Classes[storagehelpers.GetPersistentVolumeClass(pv)]
	}
	return held.AfterPodExit()
}
