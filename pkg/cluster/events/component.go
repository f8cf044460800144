package events

import (
	"cmp"
	"crypto/sha256"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/record"
	"k8s.io/client-go/tools/record/util"
	"k8s.io/client-go/tools/reference"
	"k8s.io/klog/v2"
)

// Component returns the source component of the events on claims and PersistentVolumes, in the form
// <driver>_<hostname>_<uuid>. The UUID is derived from the other two, so that a restarted process
// increases the count of existing events.
func Component(driver, hostname string) string {
	sum := sha256.Sum256([]byte(driver + "\x00" + hostname))
	id := sum[:16]
	id[6] = id[6]&0x0f | 0x80 // This sets UUID version 8, which is for custom formats.
	id[8] = id[8]&0x3f | 0x80 // This sets the standard UUID variant.
	return fmt.Sprintf("%s_%s_%x-%x-%x-%x-%x", driver, hostname, id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// componentRecorder implements client-go's record.EventRecorder for one source component. It cuts
// messages to 1 KiB of valid UTF-8. Its methods do not block and may be called concurrently.
type componentRecorder struct {
	writer    *Writer
	component string
	// log means that each event is also logged.
	log bool
}

// Recorder returns a recorder whose events have this source component. It also logs each event.
func (w *Writer) Recorder(component string) record.EventRecorder {
	return &componentRecorder{writer: w, component: component, log: true}
}

// QuietRecorder is like Recorder but logs nothing, for leader election, which logs its own events.
func (w *Writer) QuietRecorder(component string) record.EventRecorder {
	return &componentRecorder{writer: w, component: component}
}

// Event records an event on object, which may also be a *corev1.ObjectReference.
func (r *componentRecorder) Event(object runtime.Object, eventType, reason, message string) {
	r.AnnotatedEventf(object, nil, eventType, reason, "%s", message)
}

// Eventf is Event with a format.
func (r *componentRecorder) Eventf(object runtime.Object, eventType, reason, format string, args ...any) {
	r.AnnotatedEventf(object, nil, eventType, reason, format, args...)
}

// AnnotatedEventf is Eventf with annotations on the event.
//
//nolint:revive // The arguments are those of record.EventRecorder.
func (r *componentRecorder) AnnotatedEventf(
	object runtime.Object, annotations map[string]string, eventType, reason, format string, args ...any,
) {
	logger := r.writer.logger
	message := fitMessage(fmt.Sprintf(format, args...))
	ref, err := reference.GetReference(scheme.Scheme, object)
	if err != nil {
		logger.Error(err, "Cannot record event: no reference to its object", "reason", reason, "message", message)
		return
	}
	if !util.ValidateEventType(eventType) {
		logger.Error(nil, "Cannot record event: unknown type", "type", eventType, "reason", reason)
		return
	}

	now := metav1.Now()
	event := &corev1.Event{
		Namespace:           cmp.Or(ref.Namespace, metav1.NamespaceDefault),
		Annotations:         annotations,
		InvolvedObject:      *ref,
		Reason:              reason,
		Message:             message,
		Type:                eventType,
		FirstTimestamp:      now,
		LastTimestamp:       now,
		Count:               1,
		Source:              corev1.EventSource{Component: r.component},
		ReportingController: r.component,
	}
	event.Name = eventName(event, message)

	if r.log {
		logger.Info("Event occurred", "object", klog.KRef(ref.Namespace, ref.Name), "fieldPath", ref.FieldPath,
			"kind", ref.Kind, "apiVersion", ref.APIVersion, "type", eventType, "reason", reason, "message", message)
	}
	r.writer.repeats.add(event)
}
