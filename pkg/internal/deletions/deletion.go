package deletions

import (
	"time"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/directory"
	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// deletion is what is known about the DeleteVolume calls for one volume. The driver may keep working
// on a call that has timed out, so PVCs that would get the same data have to wait.
type deletion struct {
	volume provisioning.Volume
	// announced is set between Tracker.Begin and Tracker.End. It makes PVCs wait in any phase.
	announced bool
	phase     phase
	// settles is when the driver is assumed to have finished the calls that it hasn't answered.
	settles time.Time
}

// phase says what the driver may still be doing about the calls that have ended. A call that wasn't
// sent leaves it unchanged, and so does whatever this table omits.
//
//	Event                       From                    To
//	a call succeeds             any                     finished
//	a call gets no answer       any                     repeating, or settling without a PV
//	a call fails otherwise      inherited or repeating  settling
//	Missed, Idle or Forget      repeating               settling
//	Idle or Forget              inherited               finished
type phase int

const (
	// finished means that the driver is doing nothing.
	finished phase = iota
	// inherited means that an earlier process may have made a call. Claims wait until that has settled.
	inherited
	// repeating means that a call got no answer, and that the deleter will repeat it. A backoff or a
	// slow API server can make that take longer than the time to settle, so claims wait in any case.
	repeating
	// settling means that only time can tell. Claims wait until the last unanswered call has settled.
	settling
)

// callEnded records the result of a call that was sent. settles applies if the call got no answer.
func (d *deletion) callEnded(err error, settles time.Time) {
	switch {
	case err == nil:
		d.phase = finished
	case outcome.MayBeRunning(err):
		d.settles = settles
		d.phase = repeating
		if d.volume.PV == nil { // The provisioner's cleanup may never call again.
			d.phase = settling
		}
	case d.phase != finished: // The error says nothing about an earlier call.
		d.phase = settling
	}
}

func (d *deletion) cancelRepeat() {
	if d.phase == repeating {
		d.phase = settling
	}
}

func (d *deletion) becomeIdle() {
	d.cancelRepeat()
	if d.phase == inherited {
		d.phase = finished
	}
}

// isOpenEnded reports whether only a call can tell when the deletion is over.
func (d *deletion) isOpenEnded() bool { return d.announced || d.phase == repeating }

// isUnsettled reports whether the driver may be working on an unanswered call at that time.
func (d *deletion) isUnsettled(at time.Time) bool { return d.phase != finished && at.Before(d.settles) }

func (d *deletion) isOver(now time.Time) bool { return !d.isOpenEnded() && !d.isUnsettled(now) }

// holdsBack reports whether v must not be created while the driver may be working on the deletion.
func (d *deletion) holdsBack(v provisioning.Volume) bool {
	if v.Handle != "" && v.Handle == d.volume.Handle {
		return true
	}

	// Each EFS access point of a directory gets its own call, so a PVC that waited for all of them
	// might wait forever.
	isNeighbor := v.Directory.Family == directory.AccessPoint && d.volume.Claim != v.Claim
	return d.volume.Directory.Known && d.volume.Directory.Same(v.Directory) && !isNeighbor
}
