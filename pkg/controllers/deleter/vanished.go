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

	"github.com/csi-sidecars/external-provisioner/pkg/internal/guard"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/nodelocal"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/pvlog"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// An unbound PV whose policy is changed from Retain to Delete lacks our finalizer, so it can vanish
// before its volume is deleted. This file reports that volume. It never calls the driver, because
// administrators also remove a PV in order to keep its volume.

// unprotectedPVs tracks the unbound PVs that lack the finalizer. It is separate from their states,
// which are dropped as soon as a PV leaves the cache. It is safe for concurrent use.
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

func (u *unprotectedPVs) add(pv types.UID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.pending.Insert(pv)
}

// settle records that the volume of the PV needs no report.
func (u *unprotectedPVs) settle(pv types.UID) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.pending.Delete(pv)
}

// noteVanished remembers a deleted PV if it is pending, and reports whether it is.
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

// followUnprotected handles an informer event. old is nil for a new PV, and now is nil for a deleted one.
func (c *Controller) followUnprotected(old, now *corev1.PersistentVolume) {
	switch {
	case now == nil:
		isPending := c.unprotected.noteVanished(old)
		if isPending { // The queue first lets a running attempt end, which may yet delete the volume.
			c.queue.Add(old.Name)
		}
	case !isUnprotected(now), c.deletions.HasErased(now.UID):
		c.unprotected.settle(now.UID)
	case c.becomesUnprotected(old, now) && c.isResponsibleFor(now):
		c.unprotected.add(now.UID)
	}
}

func isUnprotected(pv *corev1.PersistentVolume) bool {
	deletes := pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete
	return deletes && pv.Status.Phase != corev1.VolumeBound && !slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
}

// becomesUnprotected reports whether now is the first version to ask for deletion without the finalizer.
func (c *Controller) becomesUnprotected(old, now *corev1.PersistentVolume) bool {
	switch {
	case old != nil && guard.Retains(old):
		return true
	case now.Status.Phase != corev1.VolumeReleased:
		// Nobody expects a static PV that was never bound to be reclaimed.
		return false
	case c.pvFinalizers.Denied():
		// No PV has the finalizer then, so each deletion by another replica would look like a leak.
		return false
	case old == nil:
		// An earlier process removes the finalizer from a Terminating PV after deleting its volume.
		return now.DeletionTimestamp == nil
	}
	return old.Status.Phase != corev1.VolumeReleased && !slices.Contains(old.Finalizers, wellknown.FinalizerPV)
}

// isResponsibleFor reports whether this process is the one that should delete the volume of pv.
func (c *Controller) isResponsibleFor(pv *corev1.PersistentVolume) bool {
	if c.workers == 0 || !c.settings.OursPV(pv) || c.reader.OnOtherNode(pv) {
		return false
	}
	// Several nodes may reach one volume, and only one of them should report it.
	creator := nodelocal.ProvisionedOn(pv, c.settings.Driver)
	return c.reader.Node == "" || creator == "" || creator == c.reader.Node
}

// reportVanished tells the administrator to look for the volumes that PVs of that name have left
// behind, unless another PV takes care of the data. No deletion attempt may be running for that name.
func (c *Controller) reportVanished(ctx context.Context, name string) {
	for _, pv := range c.unprotected.take(name) {
		v := c.reader.VolumeOf(pv)
		looksAfterIt := func(other provisioning.Volume) bool {
			mayVanishUnreported := other.PV.Status.Phase == corev1.VolumeAvailable && !guard.Retains(other.PV)
			return guard.HoldsData(other, v) && !mayVanishUnreported
		}
		if !slices.ContainsFunc(c.reader.Sharing(v), looksAfterIt) {
			c.provisioner.ReportPV(pvlog.NewContext(ctx, pv, v.Handle), pv, guard.ReasonForKept(v), eventVanished(v))
			c.events.Forget(pv.UID)
		}
	}
}

func eventVanished(v provisioning.Volume) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "VolumeKept", Message: fmt.Sprintf(
		"The PersistentVolume was removed before this sidecar had deleted volume %q. Unless another instance has deleted it, "+
			"it is still in the storage system. Delete it there only if no PersistentVolume uses its data and nobody needs it%s",
		v.Handle, guard.ReuseWarning(v))}
}
