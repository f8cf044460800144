package provisioning

import (
	"time"

	"google.golang.org/grpc/codes"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
)

const (
	// maxSpacing caps Machine.Spacing, which is otherwise the timeout of a CreateVolume call.
	maxSpacing = time.Minute
	// spacingsToSettle sets the settling time, as a multiple of Machine.Spacing. A call without a
	// known result is assumed to keep running in the driver for that long.
	spacingsToSettle = 3
)

// Call is a CreateVolume call that has ended.
type Call struct {
	Start time.Time
	// Outcome is Done, Failed, Reschedule or Background.
	Outcome outcome.Outcome
	Code    codes.Code
	// MayBeRunning reports that this call, or another call for the same volume, may still be running
	// in the driver or may have created a volume.
	MayBeRunning bool
	// CutOff reports that the call was ended by the sidecar's timeout or by a lost connection,
	// rather than by a response from the driver.
	CutOff bool
	// ReusedSecret reports that the call's Secret came from the cache, and so may have been outdated.
	ReusedSecret bool
}

// Calls summarizes the CreateVolume calls for one claim, which together are called an operation. It
// is zero until the first call has ended.
//
// The CSI specification requires a call to be repeated until its result is known. An operation is
// therefore "open" once a call has ended without a final answer, such as after a timeout. It is
// "orphaned" if the claim no longer needs the volume. A final error ends an open operation only if
// the operation is orphaned and no other call can still be running.
type Calls struct {
	// Unanswered reports that the operation is open: some call, not necessarily the last one, has ended
	// without a final answer.
	Unanswered bool
	// MayBeRunning reports that a call may still be running. It implies Unanswered.
	MayBeRunning bool
	// LastFinal reports that the last answer was a final error, which a reused Secret can't have caused.
	LastFinal bool
	// LastInvalid reports that the last answer was InvalidArgument. It implies LastFinal.
	LastInvalid bool

	// mayRunSince is when the sidecar last saw a call end that may still be running in the driver.
	// After a restart or a panic, it is when the sidecar resumed the operation.
	mayRunSince time.Time
	// driverIdle reports that the last answer showed that the driver is not working on the volume.
	driverIdle bool
	// secretInDoubt reports that the last answer was a final error that a reused Secret may have caused.
	secretInDoubt bool
}

// unknownCalls returns the summary for calls that have no known result and may still be running.
func unknownCalls(now time.Time) Calls {
	return Calls{Unanswered: true, MayBeRunning: true, mayRunSince: now}
}

// after returns the summary with one more failed call added.
func (c Calls) after(call Call, now time.Time) Calls {
	isFinal := call.Outcome == outcome.Failed || call.Outcome == outcome.Reschedule
	c.Unanswered = c.Unanswered || !isFinal

	// Drivers refuse an outdated password with any code, so such an error says nothing about the volume.
	// The code is OK if the driver has accepted the Secret, but has returned an unusable volume.
	c.secretInDoubt = isFinal && call.ReusedSecret && call.Code != codes.OK
	c.LastFinal = isFinal && !c.secretInDoubt
	c.LastInvalid = c.LastFinal && call.Code == codes.InvalidArgument

	c.driverIdle = !call.MayBeRunning && !c.secretInDoubt
	if call.MayBeRunning {
		c.MayBeRunning = true
		c.mayRunSince = now
	}
	return c
}

// settledBy reports whether the error of the last call is conclusive enough to end an orphaned
// operation. The error must be final, and the call must have begun after the earlier calls had time
// to end. An error about credentials doesn't count, because it says nothing about the volume.
func (c Calls) settledBy(last Call, spacing time.Duration) bool {
	return c.LastFinal && !outcome.RefusesCredentials(last.Code) && c.Wait(last.Start, spacing) == 0
}

// Wait returns how much longer an earlier call is assumed to be running. It does not block. A final
// error is conclusive only if its call began after this time. spacing comes from Machine.Spacing.
func (c Calls) Wait(now time.Time, spacing time.Duration) time.Duration {
	if !c.MayBeRunning {
		return 0
	}
	return max(0, c.mayRunSince.Add(spacingsToSettle*spacing).Sub(now))
}
