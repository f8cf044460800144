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
	// repeatQPS and repeatBurst limit the repeated events of all objects together. client-go's spam
	// filter counts for each object, so it lets thousands of failing claims overload etcd.
	repeatQPS   = 5
	repeatBurst = 25
	// An event bypasses that limit between minRefresh and maxRefresh after its last write. The API
	// server removes it after an hour, and the kubectl plugin needs it to explain a failure.
	minRefresh = 20 * time.Minute
	maxRefresh = 40*time.Minute - refreshEvery
	// refreshEvery is the time between two searches for such events.
	refreshEvery = time.Minute
	// maxKinds limits the kinds of event that are remembered for an object whose messages keep
	// changing. Events of further kinds are limited only by the spam filter.
	maxKinds = 16
)

// repeats limits the rate of repeated events on claims, PersistentVolumes and Leases. Events that
// say the same are of one kind. The first of each kind goes straight to the Writer's backlog, and
// repeats that exceed the shared rate are held back. It is safe for concurrent use.
type repeats struct {
	// enqueue adds an event to the backlog, and reports whether that had room for it.
	enqueue func(*pending) bool
	limiter flowcontrol.RateLimiter
	// turns queues the objects that have held events, so that they take turns at the shared rate.
	turns workqueue.TypedInterface[objectKey]
	seed  maphash.Seed

	mu sync.Mutex
	// objects has the kinds of each object, starting with the one that was written longest ago.
	objects map[objectKey][]*kind
}

// kind is a series of an object's events that say the same.
type kind struct {
	hash uint64
	// refreshAt is the time from which an event of this kind bypasses the rate limit.
	refreshAt time.Time
	// held is the latest repeat that waits for its turn, or nil. It includes the count of earlier ones.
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
	entry := &pending{event: event}
	if !isOfRetriedObject(event) {
		r.enqueue(entry)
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
	case isSuccess(event.Reason):
		// Drop the held events, because a failure that was written after the success would mislead.
		delete(r.objects, key)
		entry.isFirst = true
		r.enqueue(entry)
	case i >= 0:
		r.addRepeat(key, kinds[i], entry)
	default:
		entry.isFirst = len(kinds) < maxKinds
		r.enqueueAs(key, &kind{hash: hash}, entry)
	}
}

// isOfRetriedObject reports whether thousands of objects may repeat such an event in an outage. Other
// events, like the warnings on the sidecar's pod, can name different volumes yet differ only in digits.
func isOfRetriedObject(event *corev1.Event) bool {
	switch event.InvolvedObject.Kind {
	case "PersistentVolumeClaim", "PersistentVolume":
		return true
	case "Lease":
		return slices.Contains(errorReasons, event.Reason) && !isIrreplaceableReport(event)
	}
	return false
}

// addRepeat enqueues the repeat if the rate allows it, and otherwise holds it. The caller must hold mu.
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

// release enqueues the held event. The caller must hold mu.
func (r *repeats) release(key objectKey, k *kind) {
	held := k.held
	k.held = nil
	r.objects[key] = slices.DeleteFunc(r.objects[key], func(other *kind) bool { return other == k })
	r.enqueueAs(key, k, held)
}

// enqueueAs enqueues the event, and remembers its kind as the latest of the object. If the backlog is
// full, the kind isn't remembered, so its next event counts as a first one. The caller must hold mu.
func (r *repeats) enqueueAs(key objectKey, k *kind, p *pending) {
	if enqueued := r.enqueue(p); enqueued && len(r.objects[key]) < maxKinds {
		// The time is random so that the events of an outage aren't all refreshed together.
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
