package outcome

import "errors"

// ErrPostponed means that a call was not sent because this process may not call the driver now: its leader lease is too
// old, or lost. That is no failure of the claim or the volume.
var ErrPostponed = errors.New("postponed")
