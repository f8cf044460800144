package status

// The obvious way to get a Terminating PVC unstuck is to stop the pods that use it, but that can
// erase its data. This file warns about what would happen.

import (
	"fmt"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// podExitWarnings says what stopping the pods of the stuck Terminating PVCs does to their data.
// PVCs with the same outcome share one warning.
func (d *driver) podExitWarnings(terminating []waitingObject) []string {
	// Indexing all volumes is worth it only if a PVC gets a warning.
	objects := sync.OnceValue(func() deleteguard.Objects { return d.guardObjects(d.optionsOrDefaults()) })

	claimsByOutcome := map[retention.PodExit][]waitingObject{}
	for _, object := range terminating {
		pvName := object.claim.Spec.VolumeName
		isHeldByPods := slices.Contains(object.claim.Finalizers, waits.FinalizerInUse)
		// A copy doesn't have the volume that it names, and its cause says what depends on it.
		mayHaveVolume := pvName != "" && !waits.IsCopy(object.claim, d.pvs[pvName])
		if object.Stuck(d.now) && mayHaveVolume && isHeldByPods {
			outcome := d.outcomeOfPodExit(d.pvs[pvName], objects())
			claimsByOutcome[outcome] = append(claimsByOutcome[outcome], object)
		}
	}

	var warnings []string
	for outcome, claims := range claimsByOutcome {
		warnings = append(warnings, d.podExitWarning(outcome, claims))
	}
	slices.Sort(warnings)
	return warnings
}

// podExitWarning returns the warning for one or more PVCs that have the same outcome.
func (d *driver) podExitWarning(outcome retention.PodExit, claims []waitingObject) string {
	var names []string
	for _, object := range claims {
		names = append(names, object.name)
	}
	noun := "PVCs"
	if len(claims) == 1 {
		noun = "PVC"
	}

	warning := fmt.Sprintf("once the pods of Terminating %s %s stop, %s",
		noun, waits.Enumerate(names, ", "), strings.TrimSpace(outcome.Text+". "+outcome.Detail))
	if outcome.NeedsCopy {
		// undelete can't save this data, and the Detail already says to copy the files.
		return warning
	}
	return warning + " If the deletion was an accident, first run " + d.rescueCommand(claims)
}

// rescueCommand returns the command with which to start undoing the deletion of the PVCs.
func (d *driver) rescueCommand(claims []waitingObject) string {
	if len(claims) == 1 {
		claim := claims[0].claim
		return hint.Command(remedy.UndeleteClaims(claim.Namespace, claim.Name))
	}

	// The command "deleted" lists the PVCs, and prints the undelete command for them.
	if d.namespace != "" {
		return hint.Plugin("deleted -n %s", d.namespace)
	}
	return hint.Plugin("deleted -A")
}

// outcomeOfPodExit predicts what happens to the data of a volume once its PVC is gone. pv is nil if
// the PersistentVolume is missing or can't be read.
func (d *driver) outcomeOfPodExit(pv *corev1.PersistentVolume, objects deleteguard.Objects) retention.PodExit {
	held := retention.Held{
		PV:           pv,
		ClassUnknown: d.ClassesErr != nil,
		Settings:     d.settings(),
		Serving:      d.serving(),
		DriverPods:   locate.PodsOf(d.SidecarsOf(d.name)),
	}
	if pv != nil {
		held.Class = d.Classes[storagehelpers.GetPersistentVolumeClass(pv)]
		v := deleteguard.VolumeOf(objects.Settings, pv, provisioning.CSIHandle(pv), held.Class, d.now)
		held.KeptBecause = objects.KeptBecause(v, d.now)
	}
	return held.AfterPodExit()
}
