package protector

import (
	"context"
	"fmt"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/delay"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/hint"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/remedy"
	"github.com/csi-sidecars/external-provisioner/pkg/internal/retention"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// eventTTL is how long the API server keeps an event by default.
const eventTTL = time.Hour

// announceDelay records the event that says when the delete delay of a released PersistentVolume (PV)
// ends, unless an earlier process has done so. It skips a PV that was found released for longer than
// eventTTL, or each restart would cost a request for every waiting volume.
func (p *Protector) announceDelay(
	ctx context.Context, pv *corev1.PersistentVolume, wait provisioning.DeletionDelay, event provisioning.Event,
) {
	before := p.states.get(pv.UID)
	// The handler of the class can queue the PV before OnRelease has run, which would forget the
	// announcement. OnDelayed queues it again after that.
	if before.releaseSeen.IsZero() || before.announced == event.Message {
		return
	}
	p.states.update(pv.UID, pv.Name, func(s *state) { s.announced = event.Message })

	if before.foundReleased && before.announced == "" && !wait.FromSeen {
		released := p.ReleasedAt(pv).Add(p.postponement(pv, time.Now()))
		if before.releaseSeen.Sub(released) > eventTTL || p.earlierEvents.has(ctx, p.background, pv.UID, event) {
			return
		}
	}
	p.events.Record(pv, event)
	klog.FromContext(ctx).V(2).Info("The deletion waits", "reason", event.Message)
}

// earlierEvents holds the events about waiting deletions that existed when has was first called. It is
// safe for concurrent use.
type earlierEvents struct {
	list  sync.Once
	found map[sentEvent]bool
}

type sentEvent struct {
	pv      types.UID
	message string
}

// has reports whether the PV already had the event. If the list fails, it may wrongly return false,
// which only repeats an event.
func (e *earlierEvents) has(ctx context.Context, client kubernetes.Interface, pv types.UID, event provisioning.Event) bool {
	e.list.Do(func() {
		e.found = map[sentEvent]bool{}
		ofReason := func(ctx context.Context, options metav1.ListOptions) (*corev1.EventList, error) {
			options.FieldSelector = "reason=" + event.Reason
			return client.CoreV1().Events(metav1.NamespaceDefault).List(ctx, options)
		}
		for sent, err := range cluster.Items[corev1.Event](ctx, ofReason) {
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
	goesWithClaim := isBound && pv.DeletionTimestamp != nil && !volume.DeletedWithoutVolume(pv)
	if !goesWithClaim || p.reader.OnOtherNode(pv) {
		return
	}
	if lost := p.delayOf(delay.AsReleased(pv), class); lost.Duration == 0 && lost.Err == nil {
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
		ObjectMeta: metav1.ObjectMeta{Namespace: ref.Namespace, Name: ref.Name, UID: ref.UID},
	}
	p.events.Record(claim, eventDelayLost(pv))
	p.events.Forget(claim.UID) // No handler of the deleter would free that memory.
}

func eventDelayLost(pv *corev1.PersistentVolume) provisioning.Event {
	advice := retention.RepairHazard(pv, nil)
	if advice == "" {
		advice = "To keep the data in the storage system, an administrator can run: " +
			hint.Command(remedy.Retain(pv.Name)) + ". For the next step, run: " + hint.Plugin("explain pv/%s", pv.Name)
	}
	return provisioning.Event{Type: corev1.EventTypeWarning, Reason: "DeleteDelayLost", Message: fmt.Sprintf(
		"PersistentVolume %s is being deleted, so its data will be deleted with this PVC, without the delete delay. %s",
		pv.Name, advice)}
}
