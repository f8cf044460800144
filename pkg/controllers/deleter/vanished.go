package deleter

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/shared"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// A PersistentVolume (PV) without the sidecar's finalizer can vanish before its volume is deleted. One
// example is an unbound PV whose policy was changed from Retain to Delete. This file reports such a
// volume. It never calls the driver, because administrators also remove a PV in order to keep its volume.

// unprotectedPVs tracks the unbound PVs that lack the finalizer. Controller.states can't do that,
// because it drops a PV as soon as the PV leaves the cache. It is safe for concurrent use.
type unprotectedPVs struct {
	mu sync.Mutex
	// pending has the PVs whose volume was neither deleted nor left to another PV with the same data.
	pending sets.Set[types.UID]
	// vanished has the last versions of the pending PVs that are gone, by name, until a worker takes them.
	vanished map[string][]*corev1.PersistentVolume
}

func newUnprotectedPVs() *unprotectedPVs {
	return &unprotectedPVs{pending: sets.New[types.UID](), vanished: map[string][]*corev1.PersistentVolume{}}
}

func (u *unprotectedPVs) add(uid types.UID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.pending.Insert(uid)
}

// markHandled records that the volume of the PV needs no report.
func (u *unprotectedPVs) markHandled(uid types.UID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.pending.Delete(uid)
}

// noteVanished remembers a deleted PV if it is pending, and returns true in that case.
func (u *unprotectedPVs) noteVanished(pv *corev1.PersistentVolume) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.pending.Has(pv.UID) {
		return false
	}
	u.vanished[pv.Name] = append(u.vanished[pv.Name], pv)
	return true
}

// take forgets the vanished PVs of that name, and returns those that were still pending.
func (u *unprotectedPVs) take(name string) (pvs []*corev1.PersistentVolume) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, pv := range u.vanished[name] {
		if u.pending.Has(pv.UID) {
			u.pending.Delete(pv.UID)
			pvs = append(pvs, pv)
		}
	}
	delete(u.vanished, name)
	return pvs
}

func (u *unprotectedPVs) vanishedNames() []string {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Sorted(maps.Keys(u.vanished))
}

// followUnprotected handles an informer event. oldPV is nil after an add, and newPV after a delete.
func (c *Controller) followUnprotected(oldPV, newPV *corev1.PersistentVolume) {
	switch {
	case newPV == nil:
		isPending := c.unprotected.noteVanished(oldPV)
		if isPending {
			// A running attempt may yet delete the volume. A worker reports it only after that attempt.
			c.queue.Add(oldPV.Name)
		}
	case !isUnprotected(newPV), c.deletions.HasErased(newPV.UID):
		c.unprotected.markHandled(newPV.UID)
	case c.becomesUnprotected(oldPV, newPV) && c.isResponsibleFor(newPV):
		c.unprotected.add(newPV.UID)
	}
}

func isUnprotected(pv *corev1.PersistentVolume) bool {
	isDelete := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	return isDelete && pv.Status.Phase != corev1.VolumeBound && !slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
}

// becomesUnprotected reports whether newPV is the first version to ask for deletion without the
// finalizer. The caller has checked isUnprotected(newPV).
func (c *Controller) becomesUnprotected(oldPV, newPV *corev1.PersistentVolume) bool {
	switch {
	case oldPV != nil && deleteguard.Retains(oldPV): // The policy has just been changed to Delete.
		return true
	case newPV.Status.Phase != corev1.VolumeReleased:
		// Nobody expects a static PV that was never bound to be reclaimed.
		return false
	case c.pvFinalizers.Denied():
		// No PV can get the finalizer, so each deletion by another replica would look like a leak.
		return false
	case oldPV == nil:
		// An earlier process may have removed the finalizer from a Terminating PV after deleting its
		// volume.
		return newPV.DeletionTimestamp == nil
	}
	// The PV counts if it has just been released, and lacked the finalizer before that too.
	return oldPV.Status.Phase != corev1.VolumeReleased && !slices.Contains(oldPV.Finalizers, wellknown.FinalizerPV)
}

// isResponsibleFor reports whether this process is the one that should delete the volume of pv.
func (c *Controller) isResponsibleFor(pv *corev1.PersistentVolume) bool {
	if c.workers == 0 || !c.settings.OursPV(pv) || c.reader.OnOtherNode(pv) {
		return false
	}
	// Several nodes may reach one volume, and only one of them should report it.
	creator := volume.ProvisionedOn(pv, c.settings.Driver)
	return c.reader.Node == "" || creator == "" || creator == c.reader.Node
}

// reportVanished tells the administrator to look for the volumes that PVs of that name have left
// behind, unless another PV takes care of the data. No deletion attempt may be running for that name.
func (c *Controller) reportVanished(ctx context.Context, name string) {
	for _, pv := range c.unprotected.take(name) {
		v := c.reader.VolumeOf(pv)
		takesCareOfData := func(other provisioning.BackingVolume) bool {
			mayVanishUnreported := other.PV.Status.Phase == corev1.VolumeAvailable && !deleteguard.Retains(other.PV)
			return deleteguard.HoldsData(other, v) && !mayVanishUnreported
		}
		if !slices.ContainsFunc(c.reader.Sharing(v), takesCareOfData) {
			c.provisioner.ReportPV(shared.LogContext(ctx, pv, v.Handle), pv, deleteguard.ReasonForKept(v), eventVanished(v))
			c.events.Forget(pv.UID)
		}
	}
}

func eventVanished(v provisioning.BackingVolume) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: wellknown.EventVolumeKept, Message: fmt.Sprintf(
		"The PersistentVolume was removed before this sidecar had deleted volume %q. Unless another instance has deleted it, "+
			"it is still in the storage system. Delete it there only if no PersistentVolume uses its data and nobody needs it%s",
		v.Handle, deleteguard.ReuseWarning(v))}
}
