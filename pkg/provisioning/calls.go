package provisioning

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

const (
	// maxSpacing caps Machine.Spacing, which is otherwise the timeout of a CreateVolume call.
	maxSpacing = time.Minute
	// spacingsToSettle times Machine.Spacing is how long a call is assumed to run on in the driver.
	spacingsToSettle = 3
)

// Call is a CreateVolume call that has ended.
type Call struct {
	Start time.Time
	// Outcome is Done, Failed, Reschedule or Background.
	Outcome outcome.Outcome
	Code    codes.Code
	// MayBeRunning reports that this call, or another one for the same volume, may still be running
	// in the driver or has created a volume.
	MayBeRunning bool
	// CutOff reports that the call was ended by the sidecar's timeout or by a lost connection,
	// rather than by a response from the driver.
	CutOff bool
}

// Calls summarizes the CreateVolume calls for one claim, which together are called an operation. It
// is zero until the first call has ended.
//
// The CSI specification requires a call to be repeated until its result is known, so an operation
// is "open" once a call has ended without a final answer, such as after a timeout. A final error
// ends an open operation only if it is "orphaned", which means that the claim no longer needs the
// volume, and only once no other call can be running.
type Calls struct {
	// Unanswered reports that the operation is open: some call, not necessarily the last one, has ended
	// without a final answer.
	Unanswered bool
	// MayBeRunning reports that a call may still be running. It implies Unanswered.
	MayBeRunning bool
	// LastFinal reports that the last answer was a final error.
	LastFinal bool
	// LastInvalid reports that the last answer was InvalidArgument. It implies LastFinal.
	LastInvalid bool
	// since is the end of the last call that may be running.
	since time.Time
	// idle reports that the last answer showed that the driver is not working on the volume.
	idle bool
}

// unknownCalls returns the summary for calls that have no known result and may still be running.
func unknownCalls(now time.Time) Calls {
	return Calls{Unanswered: true, MayBeRunning: true, since: now}
}

// after returns the summary with one more failed call added.
func (c Calls) after(call Call, now time.Time) Calls {
	c.LastFinal = call.Outcome == outcome.Failed || call.Outcome == outcome.Reschedule
	c.LastInvalid = c.LastFinal && call.Code == codes.InvalidArgument
	c.Unanswered = c.Unanswered || !c.LastFinal
	c.idle = !call.MayBeRunning
	if call.MayBeRunning {
		c.MayBeRunning = true
		c.since = now
	}
	return c
}

// settledBy reports whether the last call ends an orphaned operation: it got a final error, and
// began after earlier calls had time to end. An error about credentials doesn't count, because it
// says nothing about the volume.
func (c Calls) settledBy(last Call, spacing time.Duration) bool {
	aboutVolume := last.Code != codes.Unauthenticated && last.Code != codes.PermissionDenied
	return c.LastFinal && aboutVolume && c.Wait(last.Start, spacing) == 0
}

// Wait returns how much longer an earlier call is assumed to be running. A final error is
// conclusive only for a call that begins after that. spacing comes from Machine.Spacing.
func (c Calls) Wait(now time.Time, spacing time.Duration) time.Duration {
	if !c.MayBeRunning {
		return 0
	}
	return max(0, c.since.Add(spacingsToSettle*spacing).Sub(now))
}
