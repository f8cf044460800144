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

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/rebind"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/serverclock"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// This file tells a claim what has come of its earlier volumes. Until it is Bound, Kubernetes may choose another one.

// Conclude does nothing unless onBound has queued the claim.
func (r *Rebinder) Conclude(ctx context.Context, uid types.UID) loop.Result {
	w := r.memory.get(uid)
	if w.beforeBound == nil {
		return loop.Done()
	}
	if claim := r.cachedClaim(w.name, uid); claim != nil {
		if err := r.concludeBound(ctx, w, claim.Spec.VolumeName); err != nil {
			klog.FromContext(ctx).Error(err, "Cannot finish rebinding the bound PVC, trying again", "PVC", klog.KObj(claim))
			return loop.Requeue()
		}
	}
	r.memory.forget(uid)
	return loop.Done()
}

// concludeBound may be repeated after an error.
func (r *Rebinder) concludeBound(ctx context.Context, w watchedClaim, boundTo string) error {
	claim := w.beforeBound
	rebound := w.given != nil && w.given.Name == boundTo
	if rebound && r.memory.firstTime(claim.UID, resultRebound) {
		r.events.Record(claim, eventRebound(boundTo))
		r.metrics.Results.WithLabelValues(resultRebound).Inc()
	}
	switch class := r.reader.Cache.Class(volume.ClassName(claim)); {
	case rebind.Applies(r.reader.Settings, class):
		if err := r.warnOfMissed(ctx, claim, boundTo, rebound); err != nil {
			return err
		}
	case rebind.KeepsVolumes(r.reader.Settings, class):
		r.tellOfKept(r.cachedRebindFacts(claim, class), boundTo)
	case !rebound: // The class has changed since the claim was queued.
		return nil
	}
	older := w.given
	if !rebound {
		older = r.olderVolume(claim, boundTo)
	}
	if older != nil && older.Spec.NodeAffinity != nil && !r.reader.OnOtherNode(older) {
		return r.dropSelectedNode(ctx, claim)
	}
	return nil
}

// olderVolume returns the cached PersistentVolume with that name if it existed before the claim, and otherwise nil.
func (r *Rebinder) olderVolume(claim *corev1.PersistentVolumeClaim, name string) *corev1.PersistentVolume {
	pv := r.reader.Cache.PV(name)
	if pv == nil || claim.CreationTimestamp.Before(&pv.CreationTimestamp) {
		return nil
	}
	// Timestamps have whole seconds, so only its name shows that a volume of the same second is new.
	if own, _ := r.reader.Settings.ClaimVolumeName(claim); name == own || volume.NamedAfter(name, claim.UID) {
		return nil
	}
	return pv
}

// tellOfKept is how a user without cluster-wide permissions learns that earlier data is left. It sends no request.
func (r *Rebinder) tellOfKept(f rebind.Facts, boundTo string) {
	now := time.Now()
	kept := rebind.Kept(f, boundTo, now.Add(-serverclock.Of(r.reader.Client).Skew(now)))
	// In node deployment, the node of the volume records the event.
	if len(kept) > 0 && !r.reader.OnOtherNode(kept[0].PV) {
		r.warnOnce(f.Claim, kept[0].PV, eventKept(kept, undo.Caution(kept[0].PV, r.reader.Unreachable)))
	}
}

// warnOfMissed names the earlier volumes that the claim has not got. It reads only those that the cache lacks.
func (r *Rebinder) warnOfMissed(ctx context.Context, claim *corev1.PersistentVolumeClaim, boundTo string, rebound bool) error {
	recent := r.UncachedNamesakes(claim)
	f := r.cachedRebindFacts(claim, r.reader.Cache.Class(volume.ClassName(claim)))
	// The cache may have a volume and still show it as Available, so only what it shows under this name counts.
	uncached := slices.DeleteFunc(recent, func(name string) bool {
		return name == boundTo || slices.ContainsFunc(f.Volumes, func(v rebind.Volume) bool { return v.PV.Name == name })
	})
	live, err := r.reader.RebindFacts(ctx, claim, f.Class, uncached)
	if err != nil {
		return err
	}
	f.Volumes = append(f.Volumes, live.Volumes...)
	for _, v := range rebind.Missed(f, boundTo, rebound) {
		if r.reader.OnOtherNode(v.PV) { // The sidecar of that node warns.
			continue
		}
		warned := r.warnOnce(claim, v.PV, eventBoundElsewhere(boundTo, v))
		if warned && !rebound {
			r.countPassedOver(claim)
		}
	}
	return nil
}

// dropSelectedNode removes a node that was selected for a new volume, because TopoLVM deletes a claim together with that
// node. Whether the node reaches the volume is not asked: its labels may be unknown here. In node deployment only the
// volume's own node gets here, and that one stays.
func (r *Rebinder) dropSelectedNode(ctx context.Context, before *corev1.PersistentVolumeClaim) error {
	namesOtherNode := func(claim *corev1.PersistentVolumeClaim) bool {
		selected := claim.Annotations[wellknown.AnnSelectedNode]
		return selected != "" && selected != r.reader.Node
	}
	// Nobody selects a node for a claim that names its volume, so that version spares a request.
	if before.Spec.VolumeName != "" && !namesOtherNode(before) {
		return nil
	}
	_, err := cluster.UpdateClaim(ctx, r.reader.Client, claimstate.NameOf(before), before.UID, func(live *corev1.PersistentVolumeClaim) bool {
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
	return provisioning.Event{Type: corev1.EventTypeNormal, Reason: "VolumeRebound", FromProvisioner: true, Message: fmt.Sprintf(
		"The PVC is bound to PersistentVolume %s, which has the data of the earlier PVC of this name", pvName)}
}

// eventKept doesn't say that the data is still there if there is a caution about its node.
func eventKept(kept []rebind.Volume, caution string) provisioning.Event {
	advice := caution + rebind.KeptAdvice(kept)
	if kept[0].IsReserved() {
		return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "EarlierVolumeKept", FromProvisioner: true, Secondary: true,
			Message: fmt.Sprintf("The PVC did not get PersistentVolume %s, which is reserved for its name. %s", kept[0].PV.Name, advice)}
	}

	event := provisioning.Event{Type: corev1.EventTypeNormal, Reason: "EarlierVolumeKept", FromProvisioner: true, Secondary: true,
		Message: fmt.Sprintf("PersistentVolume %s still has the data of an earlier PVC of this name. %s", kept[0].PV.Name, advice)}
	if caution != "" {
		event.Message = "An earlier PVC of this name left a volume behind. " + advice
	}
	return event
}

func eventBoundElsewhere(boundTo string, v rebind.PassedOver) provisioning.Event {
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "VolumeNotRebound", FromProvisioner: true, Secondary: true,
		Message: fmt.Sprintf("The PVC is bound to PersistentVolume %s. %s", boundTo, v.Warning())}
}
