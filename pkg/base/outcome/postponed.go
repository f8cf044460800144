package outcome

import "errors"

// ErrPostponed means that a call to the CSI driver was not sent, because this process can't be sure
// that it is still the leader: it has lost its leader Lease, or hasn't renewed it recently enough.
// The error doesn't indicate a problem with the claim or the volume.
var ErrPostponed = errors.New("postponed")
