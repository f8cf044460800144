package deletions

import (
	"errors"
	"sync"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

// Tracker knows the DeleteVolume calls that the driver may be working on. A deletion has the UID of its
// PersistentVolume or, if the volume has none, that of its claim. The zero value knows of none. Safe for concurrent use.
type Tracker struct {
	mu sync.Mutex
	// running has the calls that are about to be sent or have not returned. unanswered has those that the driver may
	// have continued after they returned.
	running, unanswered map[types.UID]provisioning.Volume
	// idle has the released PersistentVolumes of which it is known that no earlier process is deleting the volume.
	idle map[types.UID]bool
	// waiters are the claims that wait for a deletion, by their UID.
	waiters map[types.UID]waiter
}

type waiter struct {
	deletion types.UID
	wake     func(claim types.UID)
}

// Begin announces a DeleteVolume call for v. The caller then checks that no volume with the same data is being created,
// and calls End whether or not it sends the call.
func (t *Tracker) Begin(uid types.UID, v provisioning.Volume) {
	t.mu.Lock()
	defer t.mu.Unlock()
	put(&t.running, uid, v)
}

// End ends what Begin has announced. sent reports that the call was sent, and err is then its result.
func (t *Tracker) End(uid types.UID, sent bool, err error) {
	t.change(uid, func() {
		v := t.running[uid]
		delete(t.running, uid)
		switch {
		case !sent:
		case outcome.MayBeRunning(err):
			put(&t.unanswered, uid, v)
		default:
			delete(t.unanswered, uid)
			if v.PV != nil {
				put(&t.idle, uid, true)
			}
		}
	})
}

// WasSent reports whether a DeleteVolume call with this result has reached the driver, or may have.
func WasSent(err error) bool {
	known, classified := errors.AsType[*outcome.Error](err)
	return !classified || known.Outcome != outcome.Unchanged
}

// Idle says that the volume of a released PersistentVolume is not being deleted, or that its deletion will not be
// repeated soon. No answer would end the wait of a claim then.
func (t *Tracker) Idle(pv types.UID) {
	t.change(pv, func() {
		delete(t.unanswered, pv)
		put(&t.idle, pv, true)
	})
}

// Forget drops what is known about a PersistentVolume that is gone or no longer released, or about a claim whose
// operation has ended. A call that is running still counts until it returns.
func (t *Tracker) Forget(uid types.UID) {
	t.change(uid, func() {
		delete(t.unanswered, uid)
		delete(t.idle, uid)
		delete(t.waiters, uid)
	})
}

// change applies a change to a deletion, and wakes the claims that wait for it unless it is still going on.
func (t *Tracker) change(uid types.UID, apply func()) {
	var woken []func()
	t.mu.Lock()
	apply()
	_, running := t.running[uid]
	_, unanswered := t.unanswered[uid]
	for claim, w := range t.waiters {
		if w.deletion == uid && !running && !unanswered {
			delete(t.waiters, claim)
			woken = append(woken, func() { w.wake(claim) })
		}
	}
	t.mu.Unlock()
	for _, wake := range woken {
		wake()
	}
}

// Await returns the name of a volume that has the data of v and that the driver may be deleting; empty for none. wake
// is called when that may have ended. v is the volume that the claim asks for.
//
// due are the volumes with its data whose PersistentVolumes ask for their deletion. An earlier process may have begun
// that, so they count until this process knows better.
func (t *Tracker) Await(claim types.UID, v provisioning.Volume, due []provisioning.Volume, wake func(claim types.UID)) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, calls := range []map[types.UID]provisioning.Volume{t.running, t.unanswered} {
		for uid, doomed := range calls {
			// The deletion of a claim's own unusable volume is repeated only after its next CreateVolume call.
			if uid != claim && doomed.SharesData(v) {
				put(&t.waiters, claim, waiter{uid, wake})
				return doomed.Name
			}
		}
	}
	for _, doomed := range due {
		if !t.idle[doomed.PV.UID] {
			put(&t.waiters, claim, waiter{doomed.PV.UID, wake})
			return doomed.Name
		}
	}
	delete(t.waiters, claim)
	return ""
}

// IsWaiting reports whether the claim waits for a deletion. That deletion must not wait for the claim in turn.
func (t *Tracker) IsWaiting(claim types.UID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, waits := t.waiters[claim]
	return waits
}

func put[V any](m *map[types.UID]V, uid types.UID, value V) {
	if *m == nil {
		*m = map[types.UID]V{}
	}
	(*m)[uid] = value
}
