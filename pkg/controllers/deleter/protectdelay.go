package deleter

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/undo"
	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// rememberClass makes the delete delay of the class, which may be nil, count for pv even if the class
// is deleted before pv is annotated.
func (p *protector) rememberClass(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	p.promise(pv, class)
}

// promise remembers and returns what pv lacks of the class, which is nil if it is gone.
func (p *protector) promise(pv *corev1.PersistentVolume, class *storagev1.StorageClass) annotations {
	return p.states.update(pv.UID, pv.Name, func(s *protectorState) {
		s.promised = missingAnnotations(p.settings, pv, class, *s, p.history.of(class))
		if s.promised != (annotations{}) && p.reader.OnOtherNode(pv) { // The instance of that node writes them.
			s.promised = annotations{}
		}
	}).promised
}

// confirmDelay notes that no earlier release has kept pv because of the delay that applies now.
func (p *protector) confirmDelay(pv *corev1.PersistentVolume) {
	// A value in hours needs no confirmation. It must not replace that of the days from which it was
	// converted, because a worker may still be judging that version of the PV.
	value := pv.Annotations[wellknown.AnnDeleteDelay]
	if pv.Status.Phase == corev1.VolumeReleased && delay.InvalidBeforeDays(value) {
		p.states.update(pv.UID, pv.Name, func(s *protectorState) { s.confirmedDelay = value })
	}
}

// classToFollow returns the class of pv; nil for none. It asks the API server before a delay is shortened, because the
// cached class may be older than a longer delay that an administrator has put on the PersistentVolume.
func (p *protector) classToFollow(ctx context.Context, pv *corev1.PersistentVolume) (*storagev1.StorageClass, error) {
	cached := p.classOf(pv)
	wanted := p.promise(pv, cached).delay
	if wanted != "" && isLonger(pv.Annotations[wellknown.AnnDeleteDelay], wanted) {
		return p.liveClass(ctx, pv)
	}
	return cached, nil
}

// protectDelayed gives a PersistentVolume that waits for its delete delay the finalizer, so that deleting it deletes the
// volume, and the delay annotation, so that the wait outlasts its class and the flag. Only then the event promises a time.
func (p *protector) protectDelayed(
	ctx context.Context, pv *corev1.PersistentVolume, wait provisioning.DeletionDelay, missing annotations,
) (next loop.Result) {
	hasFinalizer := slices.Contains(pv.Finalizers, wellknown.FinalizerPV)
	if wait.Err == nil { // The flag is recorded too. Whether an invalid value is, missingAnnotations has decided.
		missing.delay = delay.InHours(wait.Value)
	}
	isAnnotated := missing.delay == "" || isSameDelay(pv.Annotations[wellknown.AnnDeleteDelay], missing.delay)
	if !hasFinalizer || !isAnnotated || missing.directory != "" {
		var err error
		next, err = p.changeFinalizer(ctx, pv, volume.AddFinalizer, missing)
		switch {
		case err == nil:
			hasFinalizer, isAnnotated = true, true
		case !apierrors.IsForbidden(err) && !errors.Is(err, cluster.ErrNotGranted):
			return next
		}
	}
	if wait.Err != nil { // The deleter has warned.
		return next
	}
	event := provisioning.EventDelayed(pv.Name, wait, hasFinalizer)
	event.Message = undo.Caution(pv, p.reader.Unreachable) + event.Message
	if !isAnnotated {
		event.Message += ". The volume is deleted earlier if the annotation or the flag is removed: " +
			"the delay cannot be recorded in the PersistentVolume without permission to patch it"
	}
	p.announceDelay(ctx, pv, wait, event)
	return next
}

// warnOfLostDelay tells a claim once that its PersistentVolume is being deleted, as after Argo CD has pruned it.
// Nothing else would show that the delay is gone until the data is.
func (p *protector) warnOfLostDelay(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	ref := pv.Spec.ClaimRef
	isBound := pv.Status.Phase == corev1.VolumeBound && ref != nil
	goesWithClaim := isBound && pv.DeletionTimestamp != nil && !volume.DeletedWithoutVolume(pv)
	if !goesWithClaim || p.reader.OnOtherNode(pv) {
		return
	}
	if lost := p.delayOf(delay.AsReleased(pv), class); lost.Duration == 0 && lost.Err == nil {
		return
	}
	var isRepeat bool
	p.states.update(pv.UID, pv.Name, func(s *protectorState) { isRepeat, s.lostDelayReported = s.lostDelayReported, true })
	if isRepeat {
		return
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name, UID: ref.UID}}
	p.events.Record(claim, provisioning.Event{Type: corev1.EventTypeWarning, Reason: "DeleteDelayLost", Message: fmt.Sprintf(
		"PersistentVolume %s is being deleted, so its data will be deleted with this PVC, without the delete delay. "+
			"To keep the data in the storage system, run: %s",
		pv.Name, hint.Command(undo.Retain("kubectl", pv.Name)))})
	p.events.Forget(claim.UID) // No handler of the deleter would free that memory.
}
