package events

import (
	"context"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/util/flowcontrol"
	"k8s.io/client-go/util/workqueue"

	"github.com/csi-sidecars/external-provisioner/pkg/internal/jitter"
)

const (
	// repeatQPS and repeatBurst limit the repeated events of all objects together. The spam filter of
	// client-go counts for each object, so it lets thousands of failing claims overload etcd.
	repeatQPS   = 5
	repeatBurst = 25
	// An event bypasses that limit between minRefresh and maxRefresh after its last write. The API
	// server removes it after an hour, and status and explain need it to name the cause of a failure.
	minRefresh = 20 * time.Minute
	maxRefresh = 40*time.Minute - refreshEvery
	// refreshEvery is the time between two searches for such events.
	refreshEvery = time.Minute
	// maxKinds bounds the memory for an object whose messages keep changing. Only the spam filter
	// limits further kinds.
	maxKinds = 16
)

// repeats passes the first event of each kind on a claim, PersistentVolume or Lease on to the backlog,
// and holds back the repeats that exceed a shared rate. It may be used concurrently.
type repeats struct {
	// enqueue adds an event to the backlog, and reports whether that had room for it.
	enqueue func(*pending) bool
	limiter flowcontrol.RateLimiter
	// turns has the objects with held events.
	turns workqueue.TypedInterface[objectKey]
	seed  maphash.Seed

	mu      sync.Mutex
	objects map[objectKey][]*kind // the one that was written longest ago first
}

// kind is a series of an object's events that say the same.
type kind struct {
	hash      uint64
	refreshAt time.Time
	// held is the latest repeat that waits for its turn, and counts the earlier ones; nil for none.
	held *pending
}

func isHeld(k *kind) bool { return k.held != nil }

// isOutdatedBy reports whether the held event must not be written after a newer one. client-go combines
// the events of one source and reason, so the old cause would overwrite the new one.
func (k *kind) isOutdatedBy(newer *corev1.Event) bool {
	return isHeld(k) && k.held.event.Reason == newer.Reason && k.held.event.Source == newer.Source
}

func newRepeats(enqueue func(*pending) bool) *repeats {
	return &repeats{
		enqueue: enqueue,
		limiter: flowcontrol.NewTokenBucketRateLimiter(repeatQPS, repeatBurst),
		turns:   workqueue.NewTyped[objectKey](),
		seed:    maphash.MakeSeed(),
		objects: map[objectKey][]*kind{},
	}
}

// errorReasons are the reasons of the events that quote an error at each attempt.
var errorReasons = []string{"ProvisioningFailed", "VolumeFailedDelete", "OperationNotRecorded"}

// hashOf returns what the repeats of an event have in common. In an error it ignores words with digits,
// because many drivers add a request ID or a time. In other events such words matter: they name a
// PersistentVolume or a deadline.
func (r *repeats) hashOf(event *corev1.Event) uint64 {
	var hash maphash.Hash
	hash.SetSeed(r.seed)
	write := func(word string) { _, _ = hash.WriteString(word); _ = hash.WriteByte(0) }

	write(event.Source.Component)
	write(event.Type)
	write(event.Reason)
	quotesError := slices.Contains(errorReasons, event.Reason)
	for word := range strings.FieldsSeq(event.Message) {
		if !quotesError || !strings.ContainsAny(word, "0123456789") {
			write(word)
		}
	}
	return hash.Sum64()
}

// add enqueues the event, or holds it.
func (r *repeats) add(event *corev1.Event) {
	p := &pending{event: event}
	if !isOfRetriedObject(event) {
		r.enqueue(p)
		return
	}

	key := keyOf(event)
	hash := r.hashOf(event)
	r.mu.Lock()
	defer r.mu.Unlock()
	kinds := r.objects[key]
	i := slices.IndexFunc(kinds, func(k *kind) bool { return k.hash == hash })
	for _, k := range kinds {
		if k.hash != hash && k.isOutdatedBy(event) {
			k.held = nil
		}
	}

	switch {
	case isSuccess(event.Reason): // A failure that was written after this event would mislead.
		delete(r.objects, key)
		p.isFirst = true
		r.enqueue(p)
	case i >= 0:
		r.addRepeat(key, kinds[i], p)
	default:
		p.isFirst = len(kinds) < maxKinds
		r.enqueueAs(key, &kind{hash: hash}, p)
	}
}

// isOfRetriedObject reports whether thousands of objects may repeat such an event in an outage. Other
// events, such as the reports on the sidecar's pod, can be about different volumes even if they differ
// only in digits.
func isOfRetriedObject(event *corev1.Event) bool {
	switch event.InvolvedObject.Kind {
	case "PersistentVolumeClaim", "PersistentVolume":
		return true
	case "Lease":
		return slices.Contains(errorReasons, event.Reason) && !isIrreplaceableReport(event)
	}
	return false
}

// addRepeat enqueues the repeat if the rate allows it, and otherwise holds it. mu is held.
func (r *repeats) addRepeat(key objectKey, k *kind, p *pending) {
	objectWaits := slices.ContainsFunc(r.objects[key], isHeld)
	if k.held != nil {
		p.replaced = k.held.replaced + 1
	}
	k.held = p

	if !objectWaits {
		if allowed := r.limiter.TryAccept(); allowed {
			r.release(key, k)
		}
	}
	if isHeld(k) {
		r.turns.Add(key)
	}
}

// release enqueues the held event. mu is held.
func (r *repeats) release(key objectKey, k *kind) {
	held := k.held
	k.held = nil
	r.objects[key] = slices.DeleteFunc(r.objects[key], func(other *kind) bool { return other == k })
	r.enqueueAs(key, k, held)
}

// enqueueAs enqueues the event, and remembers its kind as the latest of the object. If the backlog is
// full, the next event of that kind counts as a first one instead. mu is held.
func (r *repeats) enqueueAs(key objectKey, k *kind, p *pending) {
	if enqueued := r.enqueue(p); enqueued && len(r.objects[key]) < maxKinds {
		// The time is random, or the events of an outage would all be due together.
		k.refreshAt = time.Now().Add(jitter.Around(minRefresh, minRefresh, maxRefresh))
		r.objects[key] = append(r.objects[key], k)
	}
}

// run releases held events until ctx ends.
func (r *repeats) run(ctx context.Context) {
	var turns sync.WaitGroup
	defer turns.Wait()
	defer r.turns.ShutDown()
	turns.Go(func() { r.giveTurns(ctx) })

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(refreshEvery):
			r.refresh()
		}
	}
}

// giveTurns releases one event of each object in turn, at the shared rate.
func (r *repeats) giveTurns(ctx context.Context) {
	for r.limiter.Wait(ctx) == nil {
		// An object that has nothing held any more doesn't use up the turn.
		for released := false; !released; {
			key, shutDown := r.turns.Get()
			if shutDown {
				return
			}
			released = r.releaseOldest(key)
			r.turns.Done(key)
		}
	}
}

// releaseOldest releases one held event of the object, and reports whether it had one.
func (r *repeats) releaseOldest(key objectKey) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	i := slices.IndexFunc(r.objects[key], isHeld)
	if i < 0 {
		return false
	}

	r.release(key, r.objects[key][i])
	if slices.ContainsFunc(r.objects[key], isHeld) {
		r.turns.Add(key)
	}
	return true
}

// refresh releases the held events that must not wait any longer. It forgets the other kinds of that
// age, so that their next event counts as a first one.
func (r *repeats) refresh() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	isDue := func(k *kind) bool { return !now.Before(k.refreshAt) }

	for key, kinds := range r.objects {
		for _, k := range slices.Clone(kinds) {
			if isDue(k) && isHeld(k) {
				r.release(key, k)
			}
		}
		r.objects[key] = slices.DeleteFunc(r.objects[key], func(k *kind) bool { return isDue(k) && !isHeld(k) })
		if len(r.objects[key]) == 0 {
			delete(r.objects, key)
		}
	}
}

// drop forgets the held events.
func (r *repeats) drop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, kinds := range r.objects {
		for _, k := range kinds {
			k.held = nil
		}
	}
}
