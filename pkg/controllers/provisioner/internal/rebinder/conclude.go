package rebinder

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// This file tells a recreated claim, with events, what has become of the volumes of earlier claims
// with its name. It waits until the claim is Bound, since Kubernetes may still choose another volume.

// Conclude finishes the rebinding of a claim that has just become Bound, and then forgets the
// claim. It does nothing unless onBound has queued the claim.
func (r *Rebinder) Conclude(ctx context.Context, uid types.UID) loop.Result {
	watched := r.memory.get(uid)
	if watched.beforeBound == nil {
		return loop.Done()
	}
	if claim := r.cachedClaim(watched.name, uid); claim != nil {
		if err := r.concludeBound(ctx, watched, claim.Spec.VolumeName); err != nil {
			klog.FromContext(ctx).Error(err, "Cannot finish rebinding the bound PVC, trying again", "PVC", klog.KObj(claim))
			return loop.Requeue()
		}
	}
	r.memory.forget(uid)
	return loop.Done()
}

// concludeBound records the events for a claim that is bound to the PersistentVolume boundTo, and
// removes its selected node if necessary. It is safe to repeat after an error.
func (r *Rebinder) concludeBound(ctx context.Context, watched watchedClaim, boundTo string) error {
	claim := watched.beforeBound
	wasRebound := watched.reservedPV != nil && watched.reservedPV.Name == boundTo
	if wasRebound && r.memory.markOnce(claim.UID, resultRebound) {
		r.events.Record(claim, eventRebound(boundTo))
		r.metrics.Results.WithLabelValues(resultRebound).Inc()
	}

	switch class := r.reader.Cache.Class(volume.ClassName(claim)); {
	case rebind.Applies(r.reader.Settings, class):
		if err := r.warnOfMissed(ctx, claim, boundTo, wasRebound); err != nil {
			return err
		}
	case rebind.KeepsVolumes(r.reader.Settings, class): // The class has a delete delay, but doesn't rebind.
		r.tellOfKept(r.cachedRebindFacts(claim, class), boundTo)
	case !wasRebound: // The class has changed since the claim was queued.
		return nil
	}

	// If the claim is bound to an older volume with a node affinity, its selected node may be wrong.
	olderPV := watched.reservedPV
	if !wasRebound {
		olderPV = r.olderVolume(claim, boundTo)
	}
	if olderPV != nil && olderPV.Spec.NodeAffinity != nil && !r.reader.OnOtherNode(olderPV) {
		return r.dropSelectedNode(ctx, claim)
	}
	return nil
}

// olderVolume returns the named PersistentVolume from the cache if it predates the claim, or else nil.
func (r *Rebinder) olderVolume(claim *corev1.PersistentVolumeClaim, name string) *corev1.PersistentVolume {
	pv := r.reader.Cache.PV(name)
	if pv == nil || claim.CreationTimestamp.Before(&pv.CreationTimestamp) {
		return nil
	}
	// Timestamps have whole seconds, so only the name shows that a volume from the same second is new.
	if ownName, _ := r.reader.Settings.ClaimVolumeName(claim); name == ownName || volume.NamedAfter(name, claim.UID) {
		return nil
	}
	return pv
}

// tellOfKept records an event if the volume of an earlier claim is still kept. The event is how a
// user without cluster-wide permissions learns of the data. Nothing is read from the API server.
func (r *Rebinder) tellOfKept(facts rebind.BindingFacts, boundTo string) {
	now := time.Now()
	kept := rebind.Kept(facts, boundTo, now.Add(-r.reader.Clock.Skew(now)))
	// If the sidecar runs on every node (node deployment), the node of the volume records the event.
	if len(kept) > 0 && !r.reader.OnOtherNode(kept[0].PV) {
		r.warnOnce(facts.Claim, kept[0].PV, eventKept(kept, undo.Caution(kept[0].PV, r.reader.Unreachable)))
	}
}

// warnOfMissed warns of the earlier volumes that the claim did not get. It reads only those volumes
// from the API server that the cache lacks.
func (r *Rebinder) warnOfMissed(
	ctx context.Context, claim *corev1.PersistentVolumeClaim, boundTo string, wasRebound bool,
) error {
	maybeUncached := r.UncachedNamesakes(claim)
	facts := r.cachedRebindFacts(claim, r.reader.Cache.Class(volume.ClassName(claim)))

	// The cache may have a volume but still show it as Available, so a volume counts as cached only
	// if the cache lists it under the claim's name.
	uncached := slices.DeleteFunc(maybeUncached, func(name string) bool {
		return name == boundTo ||
			slices.ContainsFunc(facts.Volumes, func(v rebind.PVWithDelay) bool { return v.PV.Name == name })
	})

	live, err := r.reader.RebindFacts(ctx, claim, facts.Class, uncached)
	if err != nil {
		return err
	}
	facts.Volumes = append(facts.Volumes, live.Volumes...)

	for _, v := range rebind.Missed(facts, boundTo, wasRebound) {
		if r.reader.OnOtherNode(v.PV) { // The sidecar of that node warns.
			continue
		}
		warned := r.warnOnce(claim, v.PV, eventBoundElsewhere(boundTo, v))
		if warned && !wasRebound {
			r.countPassedOver(claim)
		}
	}
	return nil
}

// dropSelectedNode removes the selected node from a claim that got an older volume. That node was
// selected for a new volume, and TopoLVM deletes a claim when its selected node is deleted. Whether
// the node can reach the older volume isn't checked, because the node's labels may be unknown here.
func (r *Rebinder) dropSelectedNode(ctx context.Context, beforeBound *corev1.PersistentVolumeClaim) error {
	// In node deployment, only the volume's own node gets here, and that node may stay selected.
	namesOtherNode := func(claim *corev1.PersistentVolumeClaim) bool {
		selected := claim.Annotations[wellknown.AnnSelectedNode]
		return selected != "" && selected != r.reader.Node
	}
	// Nobody selects a node once a claim names its volume, so such a claim needn't be read again.
	if beforeBound.Spec.VolumeName != "" && !namesOtherNode(beforeBound) {
		return nil
	}

	_, err := cluster.UpdateClaim(ctx, r.reader.Client, claimstate.NameOf(beforeBound), beforeBound.UID,
		func(live *corev1.PersistentVolumeClaim) bool {
			if !namesOtherNode(live) {
				return false
			}
			delete(live.Annotations, wellknown.AnnSelectedNode)
			return true
		})
	if errors.Is(err, cluster.ErrGone) {
		return nil
	}
	return err
}

func eventRebound(pvName string) provisioning.Event {
	return provisioning.Event{
		Type:            corev1.EventTypeNormal,
		Reason:          wellknown.EventVolumeRebound,
		FromProvisioner: true,
		Message: fmt.Sprintf("The PVC is bound to PersistentVolume %s, which has the data of the earlier PVC of this name",
			pvName),
	}
}

// eventKept returns the event about the kept volumes of earlier claims. caution is a warning about
// the volume's node, or "". With a caution, the event doesn't promise that the data is still there.
func eventKept(kept []rebind.PVWithDelay, caution string) provisioning.Event {
	advice := caution + rebind.KeptAdvice(kept)
	if kept[0].IsReserved() {
		return provisioning.Event{
			Type:            corev1.EventTypeWarning,
			Reason:          wellknown.EventEarlierVolumeKept,
			FromProvisioner: true,
			Secondary:       true,
			Message: fmt.Sprintf("The PVC did not get PersistentVolume %s, which is reserved for its name. %s",
				kept[0].PV.Name, advice),
		}
	}

	event := provisioning.Event{
		Type:            corev1.EventTypeNormal,
		Reason:          wellknown.EventEarlierVolumeKept,
		FromProvisioner: true,
		Secondary:       true,
		Message: fmt.Sprintf("PersistentVolume %s still has the data of an earlier PVC of this name. %s",
			kept[0].PV.Name, advice),
	}
	if caution != "" {
		event.Message = "An earlier PVC of this name left a volume behind. " + advice
	}
	return event
}

func eventBoundElsewhere(boundTo string, v rebind.PassedOver) provisioning.Event {
	return provisioning.Event{
		Type:            corev1.EventTypeWarning,
		Reason:          wellknown.EventVolumeNotRebound,
		FromProvisioner: true,
		Secondary:       true,
		Message:         fmt.Sprintf("The PVC is bound to PersistentVolume %s. %s", boundTo, v.Warning()),
	}
}
