package cluster

import (
	"context"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/events"
)

// Events writes events in the background.
//
// Deprecated: Use events.Writer.
type Events struct{ *events.Writer }

// NewEvents returns Events; Run writes them.
//
// Deprecated: Use events.NewWriter.
func NewEvents(ctx context.Context, client kubernetes.Interface) *Events {
	return &Events{events.NewWriter(ctx, client)}
}

// Recorder records events of one component.
//
// Deprecated: Use the record.EventRecorder that events.Writer returns.
type Recorder struct{ record.EventRecorder }

// Recorder returns a recorder whose events have this source component. It also logs each event.
func (e *Events) Recorder(component string) *Recorder {
	return &Recorder{e.Writer.Recorder(component)}
}

// QuietRecorder is Recorder without the log lines.
func (e *Events) QuietRecorder(component string) *Recorder {
	return &Recorder{e.Writer.QuietRecorder(component)}
}

// Component returns the source component of the events on claims and PersistentVolumes.
//
// Deprecated: Use events.Component.
func Component(driver, hostname string) string { return events.Component(driver, hostname) }
