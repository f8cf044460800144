package events

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// progressAfter is the delay before an event reports that a claim is still being provisioned.
const progressAfter = time.Minute

// Object is a claim, a PersistentVolume, or the Lease that records a claim's CreateVolume request.
type Object interface {
	runtime.Object
	GetUID() types.UID
}

// Progress returns the claim with this UID if it is still being provisioned, and otherwise nil. It
// also reports whether a CreateVolume call is running.
type Progress func(uid types.UID) (claim *corev1.PersistentVolumeClaim, calling bool)

// Recorder records the events of the controllers, and can drop repeats. It is safe for concurrent use.
type Recorder struct {
	// driver and provisioner record events under two source components. See NewRecorder.
	driver      record.EventRecorder
	provisioner record.EventRecorder
	// progress is nil unless DropRepeated was called.
	progress Progress

	mu sync.Mutex
	// last stays empty unless DropRepeated was called.
	last    map[types.UID]*lastEvents
	stopped bool
}

// lastEvents is what a Recorder remembers about an object in order to recognize repeated events.
type lastEvents struct {
	attemptReported  bool
	progressReported bool
	// failure is the message of the last warning without Event.Secondary.
	failure string
	// secondary is the message of the last warning with Event.Secondary.
	secondary string
	// timer triggers the progress event. It is nil unless it is running.
	timer *time.Timer
}

// NewRecorder returns a Recorder that records all events. An event with FromProvisioner goes to the
// recorder provisioner, whose source component is external-provisioner. The rest go to driver.
func NewRecorder(driver, provisioner record.EventRecorder) *Recorder {
	return &Recorder{driver: driver, provisioner: provisioner, last: map[types.UID]*lastEvents{}}
}

// DropRepeated makes Record drop events that repeat the last one of their object (--quiet-events).
// If the provisioning of a claim takes more than a minute, one event reports its progress.
// DropRepeated must be called before Record.
func (r *Recorder) DropRepeated(progress Progress) { r.progress = progress }

// Record records the event. A long message is truncated.
func (r *Recorder) Record(object Object, event provisioning.Event) {
	event.Message = fitMessage(event.Message)
	if r.progress == nil || r.noteAndAllow(object.GetUID(), event) {
		r.record(object, event)
	}
}

func (r *Recorder) record(object Object, event provisioning.Event) {
	recorder := r.driver
	if event.FromProvisioner {
		recorder = r.provisioner
	}
	recorder.Event(object, event.Type, event.Reason, event.Message)
}

// noteAndAllow remembers the event, and reports whether to record it. It rejects the start of any
// attempt but the first, and a warning that repeats the previous warning.
func (r *Recorder) noteAndAllow(uid types.UID, event provisioning.Event) bool {
	if !event.BeginsAttempt && event.Type != corev1.EventTypeWarning {
		return true
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	last, ok := r.last[uid]
	if !ok {
		last = &lastEvents{}
		r.last[uid] = last
	}

	if event.BeginsAttempt {
		// Schedule the one event that reports the progress of a slow claim.
		if last.timer == nil && !last.progressReported && !r.stopped {
			last.timer = time.AfterFunc(progressAfter, func() {
				//nolint:forbidigo // A timer has no context.
				loop.GuardFunc(context.Background(), "quiet events", func() { r.reportProgress(uid, last) })
			})
		}
		repeated := last.attemptReported
		last.attemptReported = true
		return !repeated
	}

	// Secondary warnings are compared only with each other.
	lastMessage := &last.failure
	if event.Secondary {
		lastMessage = &last.secondary
	}
	repeated := *lastMessage == event.Message
	*lastMessage = event.Message
	return !repeated
}

// reportProgress records an event that says that the claim is still being provisioned. If the claim
// is no longer being provisioned, it records nothing, and the next attempt starts the timer again.
func (r *Recorder) reportProgress(uid types.UID, last *lastEvents) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last[uid] != last || last.timer == nil {
		return // Forget or Stop was called.
	}
	last.timer = nil
	if claim, calling := r.progress(uid); claim != nil {
		last.progressReported = true
		r.record(claim, provisioning.EventInProgress(claim, progressAfter, last.failure, calling))
	}
}

// Forget removes the last events of an object from memory. It must be called when the object is
// deleted or needs no more events.
func (r *Recorder) Forget(uid types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.last[uid]; ok {
		last.stopTimer()
		delete(r.last, uid)
	}
}

// Stop prevents any further progress events. Record can still be called.
func (r *Recorder) Stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.stopped = true
	for _, last := range r.last {
		last.stopTimer()
	}
}

func (l *lastEvents) stopTimer() {
	if l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
}

// Len returns the number of objects in memory.
func (r *Recorder) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.last)
}
