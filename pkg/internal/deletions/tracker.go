package deletions

import (
	"cmp"
	"errors"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/outcome"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
)

const (
	// A driver is taken to have finished a call three timeouts after it was cut off, as with CreateVolume operations.
	timeoutsToSettle = 3
	defaultTimeout   = 10 * time.Second
	maxTimeout       = time.Minute
)

type (
	pvUID    = types.UID
	claimUID = types.UID
	// pvOrClaimUID identifies a deletion by its PersistentVolume or, if the volume has none, by its claim.
	pvOrClaimUID = types.UID
)

// Tracker knows the DeleteVolume calls that the driver may be working on. The zero value knows of
// none. Safe for concurrent use.
type Tracker struct {
	// Timeout is that of DeleteVolume. It must not change after Start. Default: ten seconds.
	Timeout time.Duration

	mu sync.Mutex
	// started is when this process began to work. No earlier process has called the driver since.
	started   time.Time
	deletions map[pvOrClaimUID]*deletion
	// byHandle has the same deletions, so that an ordinary volume needs no search among those of an outage.
	byHandle map[string]map[pvOrClaimUID]*deletion
	// notInherited has the released PersistentVolumes for which no earlier process can have called DeleteVolume.
	notInherited map[pvUID]bool
	// erased has those of them whose volume this process has deleted.
	erased map[pvUID]bool
	// waiters are the claims that wait for a deletion.
	waiters map[claimUID]waiter
	repeat  func(pvName string)
	// creations are the running CreateVolume calls.
	creations map[claimUID]*Creation
	// pruned is when the deletions that have settled were last dropped.
	pruned time.Time
}

type waiter struct {
	deletion pvOrClaimUID
	until    time.Time
	wake     func(claim claimUID)
}

// Start says that this process begins to work. Only the first call counts.
func (t *Tracker) Start() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.started.IsZero() {
		t.started = time.Now()
	}
}

// OnAwaited registers the function that repeats the deletion of a PersistentVolume at once, because a claim has begun
// to wait for it.
func (t *Tracker) OnAwaited(repeat func(pvName string)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.repeat = repeat
}

// Spacing returns the longest pause between two calls for a deletion that a claim waits for.
func (t *Tracker) Spacing() time.Duration { return min(cmp.Or(t.Timeout, defaultTimeout), maxTimeout) }

func (t *Tracker) settledAfter(call time.Time) time.Time {
	return call.Add(timeoutsToSettle * t.Spacing())
}

// MayInherit reports whether the driver may still be working on a call of an earlier process.
func (t *Tracker) MayInherit() bool { return t.mayInheritAt(time.Now()) }

func (t *Tracker) mayInheritAt(at time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return at.Before(t.settledAfter(t.started))
}

// Begin announces a DeleteVolume call for v. The caller then checks that no volume with the same data is being created,
// and calls End whether or not it sends the call.
func (t *Tracker) Begin(uid pvOrClaimUID, v provisioning.Volume) {
	t.mu.Lock()
	defer t.mu.Unlock()
	d := t.deletions[uid]
	if d == nil {
		d = &deletion{}
		if v.PV != nil && !t.notInherited[uid] { // What this process deletes, an earlier one may have begun to delete.
			d.phase = inherited
			d.settles = t.settledAfter(t.started)
		}
	}

	t.remove(uid, d) // The cleanup of a claim may be about another volume by now.
	d.volume = v
	d.announced = true
	t.add(uid, d)
}

// add stores a deletion. mu is held.
func (t *Tracker) add(uid pvOrClaimUID, d *deletion) {
	sameHandle := t.byHandle[d.volume.Handle]
	put(&sameHandle, uid, d)
	put(&t.byHandle, d.volume.Handle, sameHandle)
	put(&t.deletions, uid, d)
}

// remove undoes add. mu is held.
func (t *Tracker) remove(uid pvOrClaimUID, d *deletion) {
	delete(t.deletions, uid)
	delete(t.byHandle[d.volume.Handle], uid)
	if len(t.byHandle[d.volume.Handle]) == 0 {
		delete(t.byHandle, d.volume.Handle)
	}
}

// End ends what Begin has announced. sent reports that the call was sent, and err is then its result. Only
// the first End counts.
func (t *Tracker) End(uid pvOrClaimUID, sent bool, err error) {
	t.change(uid, func(d *deletion) {
		wasCalled := d.announced && sent
		d.announced = false
		if !wasCalled {
			return
		}

		for _, c := range t.creations {
			c.overlapped = append(c.overlapped, d.volume.Handle)
		}
		d.callEnded(err, t.settledAfter(time.Now()))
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

// Missed says that the deleter has missed the repeat of an unanswered call: its attempt has failed
// before Begin, or no other attempt follows. Claims then wait only until that call has settled.
func (t *Tracker) Missed(pv pvUID) { t.change(pv, (*deletion).cancelRepeat) }

// WasSent reports whether a DeleteVolume call with this result has reached the driver, or may have.
func WasSent(err error) bool {
	known, classified := errors.AsType[*outcome.Error](err)
	return !classified || known.Outcome != outcome.Unchanged
}

// Idle says that the deleter does not call DeleteVolume for a released PersistentVolume for now, and that no earlier
// process can have. A call of this process that got no answer still counts until it has settled.
func (t *Tracker) Idle(pv pvUID) {
	t.mu.Lock()
	put(&t.notInherited, pv, true)
	t.mu.Unlock()
	t.change(pv, (*deletion).becomeIdle)
}

// Forget is Idle for a PersistentVolume that is gone or no longer released, and for a claim whose operation has ended.
// It also frees their memory.
func (t *Tracker) Forget(uid pvOrClaimUID) {
	t.change(uid, (*deletion).becomeIdle)
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.notInherited, uid)
	delete(t.erased, uid)
	delete(t.waiters, uid)

	// Nothing else drops the deletions that settle after they were forgotten. Thousands can be
	// unanswered during an outage, so they aren't all visited for each volume.
	if now := time.Now(); now.Sub(t.pruned) >= t.Spacing() {
		t.pruned = now
		for other := range t.deletions {
			t.dropIfOver(other, now)
		}
	}
}

// dropIfOver frees a deletion that can't concern any claim. mu is held.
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

// change applies a change to a deletion, if there is one, and wakes the claims whose wait has become shorter.
func (t *Tracker) change(uid pvOrClaimUID, apply func(*deletion)) {
	var woken []func()
	t.mu.Lock()
	if d := t.deletions[uid]; d != nil {
		apply(d)
		t.dropIfOver(uid, time.Now())
		for claim, w := range t.waiters {
			endsSooner := d.phase == finished || d.settles.Before(w.until)
			if w.deletion == uid && !d.isOpenEnded() && endsSooner {
				woken = append(woken, func() { w.wake(claim) })
			}
		}
	}
	t.mu.Unlock()
	for _, wake := range woken {
		wake()
	}
}

// Await returns the name of a volume that has the directory or the handle of v and that the driver may be deleting;
// empty for none. v is the volume that the claim asks for. The claim must ask again at until, or when wake is called.
//
// released are the volumes with that data for which an earlier process may have called DeleteVolume.
func (t *Tracker) Await(
	claim claimUID, v provisioning.Volume, released []provisioning.Volume, wake func(claim claimUID),
) (doomed string, until time.Time) {
	var repeat func(pvName string)
	defer func() { // after the lock is released
		if repeat != nil {
			repeat(doomed)
		}
	}()
	t.mu.Lock()
	defer t.mu.Unlock()

	t.presume(released)
	candidates := t.byHandle[v.Handle]
	if v.Directory.Known {
		candidates = t.deletions
	}

	now := time.Now()
	for uid, d := range candidates {
		if !d.holdsBack(v) || d.isOver(now) {
			continue
		}
		until = d.settles
		if d.isOpenEnded() {
			until = t.settledAfter(now)
		}
		if d.phase == repeating && !d.announced && !t.isAwaited(uid) {
			repeat = t.repeat
		}
		put(&t.waiters, claim, waiter{uid, until, wake})
		return d.volume.Name, until
	}
	delete(t.waiters, claim)
	return "", time.Time{}
}

// presume adds the deletions of which nothing better is known. mu is held.
func (t *Tracker) presume(released []provisioning.Volume) {
	for _, other := range released {
		if uid := other.PV.UID; !t.notInherited[uid] && t.deletions[uid] == nil {
			t.add(uid, &deletion{volume: other, settles: t.settledAfter(t.started), phase: inherited})
		}
	}
}

// IsWaiting reports whether the claim waits for a deletion. That deletion must not wait for the claim in turn.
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

func put[K comparable, V any](m *map[K]V, key K, value V) {
	if *m == nil {
		*m = map[K]V{}
	}
	(*m)[key] = value
}
