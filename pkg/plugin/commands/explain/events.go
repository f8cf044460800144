package explain

import (
	"context"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/locate"
	"github.com/csi-sidecars/external-provisioner/pkg/plugin/waits"
)

// observeEvents returns the events of a claim or PersistentVolume. It adds notes with the newest
// warning of another component, such as a policy engine, and with the sidecar's newest warning that
// is not a failure. If the events cannot be listed, it adds a check with an unknown result, and
// returns the error too.
func (x *Explainer) observeEvents(
	ctx context.Context, expl *Explanation, object metav1.Object,
) ([]*corev1.Event, error) {
	events, err := x.eventsOf(ctx, object)
	if err != nil {
		expl.addClusterCheck("NoFailure", "the last attempt has not failed",
			CheckUnknown, waits.Unreadable("list events", err))
	}

	noteNewest := func(author string, matches func(*corev1.Event) bool) {
		// Events are listed by name, and their names end with their creation time, so the newest is last.
		for _, event := range slices.Backward(events) {
			if matches(event) && !x.mayBeOutdated(ctx, event, object) {
				expl.addNotef("%s warned: %s", author, waits.QuoteEvent(event, x.clock.Now()))
				return
			}
		}
	}
	noteNewest("The sidecar", waits.IsAdvisory)
	noteNewest("Another component", waits.IsForeign)
	return events, err
}

// mayBeOutdated reports whether the event is about a problem that explain finds in the current
// objects instead. Such an event is not quoted, because it remains after the problem is corrected.
func (x *Explainer) mayBeOutdated(ctx context.Context, event *corev1.Event, object metav1.Object) bool {
	if claim, isClaim := object.(*corev1.PersistentVolumeClaim); isClaim && waits.IsSuperseded(event, claim) {
		return true
	}

	switch event.Reason {
	case wellknown.EventInvalidSetting:
		// The event is about a mistaken setting.
		return true
	case wellknown.EventDeleteDelayLost:
		// The event is about a deleted PersistentVolume, which explain sees only if it has the list.
		return x.relatedObjects(ctx, object.GetNamespace()).PVs != nil
	default:
		return false
	}
}

// eventsOf returns the events of an object. With --all-namespaces, all waiting objects of a kind share
// one list of events. Any other object takes a request of its own.
func (x *Explainer) eventsOf(ctx context.Context, object metav1.Object) ([]*corev1.Event, error) {
	var list waits.Lazy[waits.Events]
	switch key := waits.KeyOf(object); {
	case x.named != nil && x.named.key == key:
		return x.named.events()
	case x.allClaims[key] != nil:
		list = x.related.Events[wellknown.KindClaim]
	case x.explainsAllClaims() && key.Namespace == "" && x.related.VolumeWaits(key.Name):
		list = x.related.VolumeEvents
	default:
		return readEvents(ctx, x.Reader.Client, key.Namespace, object.GetUID())
	}
	eventsByUID, err := list()
	return eventsByUID[object.GetUID()], err
}

// readEvents lists the events of the object with that UID. namespace is empty for a cluster-scoped
// object.
func readEvents(
	ctx context.Context, client kubernetes.Interface, namespace string, uid types.UID,
) ([]*corev1.Event, error) {
	if namespace == "" {
		// The events of cluster-scoped objects are in the default namespace.
		namespace = metav1.NamespaceDefault
	}

	byUID := locate.Query{Resource: "events", Fields: "involvedObject.uid=" + string(uid)}
	return locate.All[corev1.Event](ctx, byUID, client.CoreV1().Events(namespace).List)
}
