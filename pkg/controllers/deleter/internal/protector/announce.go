package protector

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/remedy"
)

// eventTTL is how long the API server keeps an event by default.
const eventTTL = time.Hour

// protection says what a PV has during its delete delay.
type protection struct {
	finalizer, delay, shield bool
}

// eventDelayed says when the delay ends, and what the PV lacks. refusal is why, or nil.
func eventDelayed(pvName string, deleteDelay provisioning.DeletionDelay, has protection, refusal error) provisioning.Event {
	event := provisioning.EventDelayed(pvName, deleteDelay, has.finalizer)
	switch {
	case !has.delay:
		event.Message += ". The volume is deleted earlier if the annotation or the flag is removed: " +
			"the delay cannot be recorded in the PersistentVolume"
	case !has.shield && has.finalizer:
		event.Message += ". The PersistentVolume cannot be shielded, so external-provisioner would erase the volume after a rollback"
	}
	switch {
	case errors.Is(refusal, cluster.ErrNotGranted):
		event.Message += ". The sidecar needs permission to patch persistentvolumes"
	case refusal != nil: // RBAC allows the request, so an admission policy has refused it.
		event.Message += ". The API server returned: " + refusal.Error()
	}
	return event
}

// announceDelay records the event that says when the delete delay of a released PersistentVolume
// (PV) ends, unless this process or an earlier one has already recorded it.
func (p *Protector) announceDelay(
	ctx context.Context, pv *corev1.PersistentVolume, deleteDelay provisioning.DeletionDelay, event provisioning.Event,
) {
	stateBefore := p.states.get(pv.UID)
	// A change of the class can queue the PV before OnRelease has set releaseSeen. OnRelease would
	// forget an announcement made now, so it is left to the next sync, which OnDelayed triggers.
	if !stateBefore.isWaiting || stateBefore.releaseSeen.IsZero() || stateBefore.announced == event.Message {
		return
	}
	p.states.update(pv.UID, pv.Name, func(s *state) { s.announced = event.Message })

	// An earlier process may have announced this delay, unless the delay restarts with each process
	// (FromSeen). If this process has found the PV released for longer than eventTTL, the PV gets no
	// event at all. Each restart would otherwise cost a request for every waiting volume.
	if stateBefore.foundReleased && stateBefore.announced == "" && !deleteDelay.FromSeen {
		released := p.ReleasedAt(pv).Add(p.postponement(pv, time.Now())) // This is by the local clock.
		if stateBefore.releaseSeen.Sub(released) > eventTTL || p.earlierEvents.lookUp(ctx, p.background, pv.UID, event) {
			return
		}
	}
	p.events.Record(pv, event)
	klog.FromContext(ctx).V(2).Info("The deletion waits", "reason", event.Message)
}

// earlierEvents holds the events about waiting deletions that earlier processes have recorded. It
// lists them once, when it is first asked. It is safe for concurrent use.
type earlierEvents struct {
	listOnce sync.Once
	found    map[sentEvent]bool
}

type sentEvent struct {
	pv      types.UID
	message string
}

// lookUp reports whether the PV already had the event. The first call lists the events from the API
// server. If that fails, lookUp may wrongly return false, which only repeats an event.
func (e *earlierEvents) lookUp(
	ctx context.Context, client kubernetes.Interface, pv types.UID, event provisioning.Event,
) bool {
	e.listOnce.Do(func() {
		e.found = map[sentEvent]bool{}
		listWithReason := func(ctx context.Context, options metav1.ListOptions) (*corev1.EventList, error) {
			options.FieldSelector = "reason=" + event.Reason
			return client.CoreV1().Events(metav1.NamespaceDefault).List(ctx, options)
		}
		for sent, err := range cluster.Items[corev1.Event](ctx, listWithReason) {
			if err != nil {
				klog.FromContext(ctx).V(2).Info("Cannot list events, those about delete delays may be repeated", "err", err)
				return
			}
			e.found[sentEvent{sent.InvolvedObject.UID, sent.Message}] = true
		}
	})
	return e.found[sentEvent{pv, event.Message}]
}

// warnOfLostDelay warns a PVC once that its PV is being deleted, for example because Argo CD has
// pruned it. That cancels the delete delay, and nothing else would show this until the data is gone.
func (p *Protector) warnOfLostDelay(pv *corev1.PersistentVolume, class *storagev1.StorageClass) {
	ref := pv.Spec.ClaimRef
	isBound := pv.Status.Phase == corev1.VolumeBound && ref != nil
	isDeletedWithClaim := isBound && pv.DeletionTimestamp != nil && !volume.DeletedWithoutVolume(pv)
	if !isDeletedWithClaim || p.reader.OnOtherNode(pv) {
		return
	}
	if lost := p.delayOf(delay.AsReleased(pv), class); lost.Duration == 0 && lost.Err == nil { // It has no delay to lose.
		return
	}

	var isRepeat bool
	p.states.update(pv.UID, pv.Name, func(s *state) {
		isRepeat = s.lostDelayReported
		s.lostDelayReported = true
	})
	if isRepeat {
		return
	}

	claim := &corev1.PersistentVolumeClaim{
		Namespace: ref.Namespace,
		Name:      ref.Name,
		UID:       ref.UID,
	}
	p.events.Record(claim, eventDelayLost(pv))
	p.events.Forget(claim.UID) // Nothing else in the deleter frees the recorder's memory of a PVC.
}

func eventDelayLost(pv *corev1.PersistentVolume) provisioning.Event {
	advice := retention.RepairHazard(pv, nil)
	if advice == "" {
		advice = "To keep the data in the storage system, an administrator can run: " +
			hint.Command(remedy.Retain(pv.Name)) + ". For the next step, run: " + hint.Plugin("explain pv/%s", pv.Name)
	}
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: wellknown.EventDeleteDelayLost, Message: fmt.Sprintf(
		"PersistentVolume %s is being deleted, so its data will be deleted with this PVC, without the delete delay. %s",
		pv.Name, advice)}
}
