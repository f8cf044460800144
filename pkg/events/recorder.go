package events

import (
	"context"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/record"

	"github.com/csi-sidecars/external-provisioner/pkg/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// progressAfter is the delay of the event that a claim is still being provisioned.
const progressAfter = time.Minute

// Object is a claim, a PersistentVolume or the Lease of an operation.
type Object interface {
	runtime.Object
	GetUID() types.UID
}

// Progress returns the claim if it is still being provisioned, else nil, and whether a CreateVolume call is running.
type Progress func(uid types.UID) (claim *corev1.PersistentVolumeClaim, calling bool)

// Recorder records events. It is safe for concurrent use.
type Recorder struct {
	driver, provisioner record.EventRecorder
	progress            Progress // nil without DropRepeated

	mu      sync.Mutex
	last    map[types.UID]*lastEvents // empty without DropRepeated
	stopped bool
}

// lastEvents are the last events of an object.
type lastEvents struct {
	begun, progress    bool        // whether the events about the first attempt and about the progress were recorded
	failure, secondary string      // messages
	timer              *time.Timer // for the event about the progress; nil if it is not running
}

// NewRecorder returns a Recorder for all events. driver has the component of the driver, provisioner the component external-provisioner.
func NewRecorder(driver, provisioner record.EventRecorder) *Recorder {
	return &Recorder{driver: driver, provisioner: provisioner, last: map[types.UID]*lastEvents{}}
}

// DropRepeated makes Record drop events that repeat the last one of their object (--quiet-events). If the provisioning of a claim takes more
// than a minute, one event reports its progress. It must be called before Record.
func (r *Recorder) DropRepeated(progress Progress) { r.progress = progress }

// Record records the event. A long message is truncated.
func (r *Recorder) Record(object Object, e provisioning.Event) {
	e.Message = fit(e.Message)
	if r.progress == nil || r.isNew(object.GetUID(), e) {
		r.record(object, e)
	}
}

func (r *Recorder) record(object Object, e provisioning.Event) {
	recorder := r.driver
	if e.FromProvisioner {
		recorder = r.provisioner
	}
	recorder.Event(object, e.Type, e.Reason, e.Message)
}

// isNew reports whether the event starts the first attempt, differs from the last failure, or is neither an attempt nor a failure.
func (r *Recorder) isNew(uid types.UID, e provisioning.Event) bool {
	if !e.BeginsAttempt && e.Type != corev1.EventTypeWarning {
		return true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	last, ok := r.last[uid]
	if !ok {
		last = &lastEvents{}
		r.last[uid] = last
	}
	if e.BeginsAttempt {
		if last.timer == nil && !last.progress && !r.stopped {
			last.timer = time.AfterFunc(progressAfter, func() {
				loop.GuardFunc(context.Background(), "quiet events", func() { r.reportProgress(uid, last) }) //nolint:forbidigo // a timer has no context
			})
		}
		repeated := last.begun
		last.begun = true
		return !repeated
	}
	message := &last.failure
	if e.Secondary {
		message = &last.secondary
	}
	repeated := *message == e.Message
	*message = e.Message
	return !repeated
}

// reportProgress records that the claim is still being provisioned. If it is not, the next attempt starts the timer again.
func (r *Recorder) reportProgress(uid types.UID, last *lastEvents) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last[uid] != last || last.timer == nil {
		return // Forget or Stop was called
	}
	last.timer = nil
	if claim, calling := r.progress(uid); claim != nil {
		last.progress = true
		r.record(claim, provisioning.EventInProgress(claim, progressAfter, last.failure, calling))
	}
}

// Forget removes the last events of an object from memory. It must be called when the object is deleted or needs no more events.
func (r *Recorder) Forget(uid types.UID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last, ok := r.last[uid]; ok {
		last.stopTimer()
		delete(r.last, uid)
	}
}

// Stop prevents events about the progress. Record can still be called.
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
