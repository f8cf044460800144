package deletions

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/base/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	// timeoutsToSettle is the number of timeouts after which a call that an earlier process may have sent
	// has settled, which means that the driver is assumed to have finished it.
	timeoutsToSettle = 3
	// timeoutsToHold replaces timeoutsToSettle for a call that is known to have been sent. Erasing many
	// files takes long, and waiting too briefly loses the files of the next PVC.
	timeoutsToHold = 18
	// MaxHold is the longest time for which a call that nobody has confirmed holds a PVC back.
	MaxHold = 3 * time.Minute

	defaultTimeout = 10 * time.Second
	maxTimeout     = time.Minute
)

type (
	pvUID    = types.UID
	claimUID = types.UID
	// pvOrClaimUID identifies a deletion by its PersistentVolume (PV) or, if it has none, by its PVC.
	pvOrClaimUID = types.UID
)

// Tracker knows the DeleteVolume calls that the driver may be working on, so that PVCs can wait instead
// of getting a volume that is being deleted. The zero value is ready, and safe for concurrent use.
type Tracker struct {
	// Timeout is the timeout of DeleteVolume, ten seconds by default. It must not change after Start.
	Timeout time.Duration

	// mu guards all the following fields.
	mu sync.Mutex
	// startedAt is when this process began to work. No earlier process has called the driver since.
	startedAt time.Time
	deletions map[pvOrClaimUID]*deletion
	// byHandle indexes deletions, so that an ordinary volume needs no search while many are failing.
	byHandle map[string]map[pvOrClaimUID]*deletion

	// notInherited has the released PVs for which no earlier process can have called DeleteVolume.
	notInherited map[pvUID]bool
	// erased has the PVs in notInherited whose volume this process has deleted.
	erased map[pvUID]bool
	// stamps has the calls that Inherit must ignore, with true for those of this process. It outlives
	// their PVs, of which a caller may still have a copy, and is dropped once no stamp counts anymore.
	stamps map[stamp]bool

	// waiters are the claims that wait for a deletion.
	waiters map[claimUID]waiter
	// requestRepeat is the function that OnAwaited has registered.
	requestRepeat func(pvName string)
	// creations are the running CreateVolume calls.
	creations map[claimUID]*Creation
	// prunedAt is when the deletions that have settled were last dropped.
	prunedAt time.Time
}

type waiter struct {
	deletion pvOrClaimUID
	claim    types.NamespacedName
	until    time.Time
	wake     func(claim claimUID)
}

// Start records that this process begins to work. Only the first call counts.
func (t *Tracker) Start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.startedAt.IsZero() {
		t.startedAt = time.Now()
	}
}

// OnAwaited registers a function that repeats the deletion of a PV at once. It is called when the
// first claim begins to wait for the repeat of an unanswered call.
func (t *Tracker) OnAwaited(repeat func(pvName string)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.requestRepeat = repeat
}

// Spacing returns the timeout of DeleteVolume, capped at maxTimeout. It is also the longest pause
// between two calls for a deletion that a claim waits for.
func (t *Tracker) Spacing() time.Duration { return min(cmp.Or(t.Timeout, defaultTimeout), maxTimeout) }

func (t *Tracker) settledAfter(call time.Time) time.Time {
	return call.Add(timeoutsToSettle * t.Spacing())
}

func (t *Tracker) heldAfter(call time.Time) time.Time {
	return call.Add(min(timeoutsToHold*t.Spacing(), MaxHold))
}

// HeldUntil returns the latest time until which a call that is sent at sentAt can hold PVCs back.
func (t *Tracker) HeldUntil(sentAt time.Time) time.Time {
	return t.heldAfter(sentAt.Add(cmp.Or(t.Timeout, defaultTimeout)))
}

// MayInherit reports whether a call that an earlier process may have sent without a stamp can still
// count at that time.
func (t *Tracker) MayInherit(at time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return at.Before(t.settledAfter(t.startedAt))
}

// Begin announces a DeleteVolume call for v. The caller must then check that no volume with the same
// data is being created, and call End whether or not it sends the call.
func (t *Tracker) Begin(uid pvOrClaimUID, v provisioning.BackingVolume) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.deletionOf(uid, v).announced = true
}

// Expect records that v is about to be deleted, and that only a lagging watch holds that up. A PVC with
// the name of its old PVC then waits until the deleter has acted, for MaxHold at most.
func (t *Tracker) Expect(pv pvUID, v provisioning.BackingVolume) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.deletionOf(pv, v).expectedUntil = time.Now().Add(MaxHold)
}

// deletionOf returns the deletion of v, which it adds if necessary. The caller must hold mu.
func (t *Tracker) deletionOf(uid pvOrClaimUID, v provisioning.BackingVolume) *deletion {
	d := t.deletions[uid]
	if d == nil {
		d = &deletion{}
		if v.PV != nil && !t.notInherited[uid] {
			// An earlier process may have begun the same deletion.
			d.phase = inherited
			d.settlesAt = t.settledAfter(t.startedAt)
		}
	}

	// The deletion is indexed again, because the cleanup of a claim may be about another handle by now.
	t.remove(uid, d)
	d.volume = v
	t.add(uid, d)
	return d
}

// add stores a deletion. The caller must hold mu.
func (t *Tracker) add(uid pvOrClaimUID, d *deletion) {
	sameHandle := t.byHandle[d.volume.Handle]
	put(&sameHandle, uid, d)
	put(&t.byHandle, d.volume.Handle, sameHandle)
	put(&t.deletions, uid, d)
}

// remove undoes add. The caller must hold mu.
func (t *Tracker) remove(uid pvOrClaimUID, d *deletion) {
	delete(t.deletions, uid)
	delete(t.byHandle[d.volume.Handle], uid)
	if len(t.byHandle[d.volume.Handle]) == 0 {
		delete(t.byHandle, d.volume.Handle)
	}
}

// End completes what Begin has announced. sent reports that the call was sent, and err is then its
// result. Only the first End counts.
func (t *Tracker) End(uid pvOrClaimUID, sent bool, err error) {
	t.update(uid, func(d *deletion) {
		wasCalled := d.announced && sent
		d.announced = false
		if !wasCalled {
			return
		}

		d.expectedUntil = time.Time{}
		for _, c := range t.creations {
			c.overlapped = append(c.overlapped, d.volume.Handle)
		}
		d.callEnded(err, t.heldAfter(time.Now()), t.settledAfter(t.startedAt))
		if err == nil && d.volume.PV != nil {
			put(&t.notInherited, uid, true)
			put(&t.erased, uid, true)
		}
	})
}

// HasErased reports whether DeleteVolume has succeeded for a PersistentVolume that isn't forgotten yet.
func (t *Tracker) HasErased(pv pvUID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.erased[pv]
}

// Missed records that an unanswered call isn't repeated for now, because the deleter's attempt has
// failed before Begin, or no other attempt follows. Claims then wait only until that call has settled.
func (t *Tracker) Missed(pv pvUID) { t.update(pv, (*deletion).miss) }

// Delayed is like Missed, for an attempt that waits for a lagging watch. It doesn't undo Expect.
func (t *Tracker) Delayed(pv pvUID) { t.update(pv, (*deletion).cancelRepeat) }

// WasSent reports whether a DeleteVolume call with this result has reached the driver, or may have.
func WasSent(err error) bool {
	known, classified := errors.AsType[*outcome.Error](err)
	return !classified || known.Outcome != outcome.Unchanged
}

// Idle records that the deleter won't call DeleteVolume for a released PV for now, and that no earlier
// process can have called it. An unanswered call of this process still counts until it has settled.
func (t *Tracker) Idle(pv pvUID) {
	t.mu.Lock()
	put(&t.notInherited, pv, true)
	t.mu.Unlock()
	t.update(pv, (*deletion).becomeIdle)
}

// Forget ends the waits as Idle does, and also frees the memory for uid. It is called for a PV that
// is gone or no longer released, and for a claim whose provisioning has ended.
func (t *Tracker) Forget(uid pvOrClaimUID) {
	t.update(uid, (*deletion).becomeIdle)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.notInherited, uid)
	delete(t.erased, uid)
	delete(t.waiters, uid)

	// A deletion may settle after it was forgotten, and only this scan drops it then. Thousands of
	// calls can be unanswered during an outage, so the scan runs at most once per Spacing.
	if now := time.Now(); now.Sub(t.prunedAt) >= t.Spacing() {
		t.prunedAt = now
		if !now.Before(t.heldAfter(t.startedAt)) {
			t.stamps = nil
		}
		for other := range t.deletions {
			t.dropIfOver(other, now)
		}
	}
}

// dropIfOver frees a deletion that can't concern any claim. The caller must hold mu.
func (t *Tracker) dropIfOver(uid pvOrClaimUID, now time.Time) {
	d := t.deletions[uid]
	if !d.isOver(now) {
		return
	}
	for _, c := range t.creations {
		if d.isUnsettled(c.began) { // Creation.Overlaps still needs it.
			return
		}
	}
	t.remove(uid, d)
}

// update changes a deletion, if there is one, and drops it if it is over. It then wakes the claims
// whose wait has become shorter, without holding mu.
func (t *Tracker) update(uid pvOrClaimUID, apply func(*deletion)) {
	var wakeUps []func()
	t.mu.Lock()
	if d := t.deletions[uid]; d != nil {
		apply(d)
		t.dropIfOver(uid, time.Now())
		for claim, w := range t.waiters {
			endsSooner := d.endFor(w.claim).Before(w.until)
			if w.deletion == uid && !d.isOpenEnded() && endsSooner {
				wakeUps = append(wakeUps, func() { w.wake(claim) })
			}
		}
	}
	t.mu.Unlock()

	for _, wake := range wakeUps {
		wake()
	}
}

// Await checks whether a claim must wait before it gets the volume v. It returns the name of a volume
// with the same directory or handle that the driver may be deleting, or "" if there is none. The claim
// must then ask again at until, or when wake is called.
//
// released are the volumes with that data for which an earlier process may have called DeleteVolume.
func (t *Tracker) Await(
	claim claimUID, v provisioning.BackingVolume, released []provisioning.BackingVolume, wake func(claim claimUID),
) (deletingVolume string, until time.Time) {
	var repeat func(pvName string)
	defer func() { // This runs after mu is unlocked.
		if repeat != nil {
			repeat(deletingVolume)
		}
	}()
	t.mu.Lock()
	defer t.mu.Unlock()

	t.assumeInherited(released)
	candidates := t.byHandle[v.Handle]
	if v.Directory.Known { // A deletion with any handle may have the same directory.
		candidates = t.deletions
	}

	now := time.Now()
	for uid, d := range candidates {
		until = d.endFor(v.Claim)
		if d.isOpenEnded() {
			until = t.settledAfter(now)
		}
		if !d.holdsBack(v) || !now.Before(until) {
			continue
		}
		if d.phase == repeating && !d.announced && !t.isAwaited(uid) {
			// This is the first claim to wait for the repeat, so the deleter is asked to send it now.
			repeat = t.requestRepeat
		}
		put(&t.waiters, claim, waiter{uid, v.Claim, until, wake})
		return d.volume.Name, until
	}
	delete(t.waiters, claim)
	return "", time.Time{}
}

// assumeInherited records that an earlier process may have begun to delete each released volume of
// which nothing else is known. The caller must hold mu.
func (t *Tracker) assumeInherited(released []provisioning.BackingVolume) {
	for _, other := range released {
		if uid := other.PV.UID; !t.notInherited[uid] && t.deletions[uid] == nil {
			t.add(uid, &deletion{volume: other, settlesAt: t.settledAfter(t.startedAt), phase: inherited})
		}
	}
}

// IsWaiting reports whether the claim waits for a deletion. That deletion must not wait for the claim.
func (t *Tracker) IsWaiting(claim claimUID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, waits := t.waiters[claim]
	return waits
}

// IsAwaited reports whether a claim waits for the deletion of a PersistentVolume.
func (t *Tracker) IsAwaited(pv pvUID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.isAwaited(pv)
}

func (t *Tracker) isAwaited(pv pvUID) bool {
	for _, w := range t.waiters {
		// A claim that has not asked again in time needs no volume any more.
		if w.deletion == pv && time.Now().Before(w.until.Add(t.Spacing())) {
			return true
		}
	}
	return false
}

// put sets a key of a map, which it creates if necessary.
func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}
