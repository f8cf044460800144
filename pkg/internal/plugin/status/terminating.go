package status

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
)

// dataWarnings says what stopping the pods of the stuck Terminating PVCs does to their data, because that is the obvious
// way to get such a PVC unstuck. PVCs with the same outcome share a warning.
func (d *driver) dataWarnings(terminating []waiter) (warnings []string) {
	byOutcome := map[string][]waiter{}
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
		rescue := "deleted -A" // It lists the PVCs, and prints the undelete command.
		if len(names) == 1 {
			rescue = "undelete " + alike[0].claim.Name + " -n " + alike[0].claim.Namespace
		} else if d.namespace != "" {
			rescue = "deleted -n " + d.namespace
		}
		warnings = append(warnings, fmt.Sprintf("once the pods of Terminating PVC %s stop, %s. If the deletion was an accident, first run %s",
			waits.Enumerate(names, ", "), outcome, hint.Plugin(rescue)))
	}
	slices.Sort(warnings)
	return warnings
}

// afterPodExit says what happens to the data of a volume when its PVC is gone. pv is nil if it is missing or unreadable.
func (d *driver) afterPodExit(pv *corev1.PersistentVolume) string {
	const mightBeErased = "the data might be erased immediately, because "
	if pv == nil {
		return mightBeErased + "the reclaim policy is unknown"
	}
	fate := retention.OfData(pv, d.Classes[storagehelpers.GetPersistentVolumeClass(pv)], d.delayFlag())
	switch {
	case d.original:
		fate = fate.UnderOriginal()
	case d.ClassesErr != nil && fate.Outcome != retention.Retained:
		return mightBeErased + "the delete delay of the StorageClass is unknown"
	case fate.NeedsOurs() && !d.leadership().RunsOurs(d.SidecarsOf(d.name)...):
		return mightBeErased + "csi-provisioner is not confirmed to enforce the delete delay"
	}
	return "the data is " + fate.Text
}
