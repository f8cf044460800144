package waits

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/shield"
)

// This file explains the shield, which hides a PersistentVolume (PV) from external-provisioner. After a
// rollback, it holds the volumes that were in their delete delay, and nothing removes it by itself.

// ReasonShielded is the Reason of a volume that external-provisioner won't delete because of its shield.
const ReasonShielded = "Shielded"

// IsHeldByShield reports whether external-provisioner would erase the released volume but for its shield.
func (f *VolumeFacts) IsHeldByShield() bool {
	pv := f.Volume.PV
	isReserved := pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID == ""
	return f.Serving.Overlooks(pv) && shield.IsNeeded(pv) && !isReserved
}

// waitForShield returns the wait of a volume for which IsHeldByShield is true. Its cause must never have
// the command that erases the volume, because causes are quoted in the answers about other objects.
func (f *VolumeFacts) waitForShield() Wait {
	pv := f.Volume.PV
	delay := f.Objects.Settings.DeletionDelay(pv, f.Volume.Class, f.Now)
	if f.ClassUnknown && pv.DeletionTimestamp == nil {
		return newWait(Intended, ReasonShielded, neverDeleted+afterTheDelay)
	}

	w := newWait(Intended, ReasonShielded, DescribeShield(pv, delay, f.Now))
	if delay.Holds(f.Now) {
		return w
	}
	w.Level = Blocked
	if f.Serving.HasRival { // csi-provisioner may be running too, and about to delete the volume.
		w.Level = Transient
	}
	return w.notBefore(delay.Until)
}

const (
	neverDeleted  = "external-provisioner never deletes a PersistentVolume that has the shield of a delete delay"
	afterTheDelay = "; csi-provisioner may delete the volume once that delay has ended"
)

// DescribeShield says what each program does with a released volume that has the shield and this delay.
func DescribeShield(pv *corev1.PersistentVolume, delay provisioning.DeletionDelay, now time.Time) string {
	switch {
	case deleteguard.Retains(pv):
		return neverDeleted + ", and its reclaim policy is Retain"
	case pv.DeletionTimestamp != nil:
		return neverDeleted + ", so this one stays Terminating; csi-provisioner may delete the volume at once"
	case !delay.Holds(now):
		return neverDeleted + "; csi-provisioner may delete the volume at once, because that delay has ended"
	case delay.Err != nil, delay.FromSeen:
		return neverDeleted + afterTheDelay
	}
	return neverDeleted + afterTheDelay + ", at " + Time(delay.Until)
}

// delayUnderOriginal returns the delay with which the guards judge the volume, or one of its twins, while
// external-provisioner serves the driver.
func (f *VolumeFacts) delayUnderOriginal(facts *deleteguard.PVFacts) provisioning.DeletionDelay {
	delay := facts.Delay
	switch {
	case !shield.Has(facts.Volume.PV):
		return provisioning.DeletionDelay{}
	case facts.Volume.Name != f.Volume.Name:
		// Nothing deletes this twin, and somebody may still rescue it, so any time in the future will do.
		return provisioning.DeletionDelay{Until: f.Now.Add(time.Hour)}
	case delay.Holds(f.Now):
		// The question is what csi-provisioner would do if the delay ended now.
		return provisioning.DeletionDelay{Duration: max(delay.Duration, time.Second), Until: f.Now}
	}
	return delay
}

// staleShieldWarnings returns the warning about the PVs in the scope whose shield isn't needed, if any.
func (c *Cluster) staleShieldWarnings(s scope) []string {
	var stale []*corev1.PersistentVolume
	for _, pv := range c.PVs {
		if shield.IsStale(pv) && s.hasNamespace(deleteguard.ClaimOf(pv).Namespace) && s.hasDriver(locate.VolumeDriver(pv)) {
			stale = append(stale, pv)
		}
	}
	if len(stale) == 0 {
		return nil
	}
	slices.SortFunc(stale, func(a, b *corev1.PersistentVolume) int { return strings.Compare(a.Name, b.Name) })
	return []string{StaleShieldWarning(stale...)}
}

// StaleShieldWarning warns of one or more PVs for which shield.IsStale is true. It has a command for each,
// however many there are, because a rollback has to wait until all of them are done.
func StaleShieldWarning(pvs ...*corev1.PersistentVolume) string {
	subject, object := "PersistentVolume "+pvs[0].Name+" still has", "its volume"
	if len(pvs) > 1 {
		subject, object = fmt.Sprintf("%d PersistentVolumes still have", len(pvs)), "their volumes"
	}
	commands := make([]string, len(pvs))
	for i, pv := range pvs {
		commands[i] = hint.Command(remedy.RemoveStaleShield(pv))
	}
	return fmt.Sprintf("%s the shield of an earlier delete delay, so external-provisioner would never delete %s. "+
		"If such a PersistentVolume or its PVC is being deleted, and you need the data, first use the command undelete. "+
		"A running csi-provisioner removes the shield by itself. Otherwise, run the following, which erases nothing: %s",
		subject, object, strings.Join(commands, " "))
}
