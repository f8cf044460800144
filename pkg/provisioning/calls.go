package provisioning

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
)

const (
	// maxSpacing bounds Machine.Spacing.
	maxSpacing = time.Minute
	// spacingsToSettle is the number of spacings after which a call is assumed to have ended in the driver.
	spacingsToSettle = 3
)

// Call is a CreateVolume call that has ended.
type Call struct {
	Start time.Time
	// Outcome is Done, Failed, Reschedule or Background.
	Outcome outcome.Outcome
	Code    codes.Code
	// MayBeRunning reports that this call, or another one for the volume, may still be running in the driver or has created a volume.
	MayBeRunning bool
	// CutOff reports that the call ended by our deadline or a lost connection, and not by a status of the driver.
	CutOff bool
}

// Calls summarizes the CreateVolume calls of an operation. It is zero before the first call has ended.
//
// The CSI specification requires that a call is repeated until its result is known. An operation is open from the first
// call without a final answer on. While its claim lives, only OK ends it. For an orphaned operation a final error is
// enough, once no other call can be running.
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
	// idle reports that the last answer has shown that the driver is not at work on the volume.
	idle bool
}

// unknownCalls returns the summary of calls whose results are unknown and which may be running.
func unknownCalls(now time.Time) Calls {
	return Calls{Unanswered: true, MayBeRunning: true, since: now}
}

// after returns the summary with one more failed call.
func (p Calls) after(c Call, now time.Time) Calls {
	p.LastFinal = c.Outcome == outcome.Failed || c.Outcome == outcome.Reschedule
	p.LastInvalid = p.LastFinal && c.Code == codes.InvalidArgument
	p.Unanswered = p.Unanswered || !p.LastFinal
	p.idle = !c.MayBeRunning
	if c.MayBeRunning {
		p.MayBeRunning = true
		p.since = now
	}
	return p
}

// settledBy reports whether the last call ends an orphaned operation. A refusal of the credentials says nothing about the
// volume.
func (p Calls) settledBy(last Call, spacing time.Duration) bool {
	aboutVolume := last.Code != codes.Unauthenticated && last.Code != codes.PermissionDenied
	return p.LastFinal && aboutVolume && p.Wait(last.Start, spacing) == 0
}

// Wait returns the delay after which the final answer of a new call counts.
func (p Calls) Wait(now time.Time, spacing time.Duration) time.Duration {
	if !p.MayBeRunning {
		return 0
	}
	return max(0, p.since.Add(spacingsToSettle*spacing).Sub(now))
}
