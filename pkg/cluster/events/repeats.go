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

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// repeatQPS and repeatBurst limit the repeated events of all objects together. client-go's spam
	// filter counts for each object, so it lets thousands of failing claims overload etcd.
	repeatQPS   = 5
	repeatBurst = 25
	// The API server removes an event after an hour, but the kubectl plugin needs the event to
	// explain a failure. So a repeat bypasses the rate limit at a random time between minRefresh
	// and maxRefresh after the last write.
	minRefresh = 20 * time.Minute
	maxRefresh = 40*time.Minute - refreshInterval
	// refreshInterval is the time between two searches for repeats that may bypass the limit.
	refreshInterval = time.Minute
	// maxGroups limits the eventGroups that are remembered for an object whose messages keep
	// changing. The events of further groups are limited only by the spam filter.
	maxGroups = 16
)

// repeats limits the rate of repeated events on claims, PersistentVolumes and Leases. The events of
// an object that say the same form a group. The first event of each group goes straight to the
// Writer's backlog. A repeat that exceeds the shared rate is held back, and is later released to
// the backlog. repeats is safe for concurrent use.
type repeats struct {
	// enqueue adds an event to the backlog, and reports whether there was room for it.
	enqueue func(*pendingEvent) bool
	limiter flowcontrol.RateLimiter
	// turns queues the objects that have held events, so that they take turns at the shared rate.
	turns workqueue.TypedInterface[objectKey]
	seed  maphash.Seed

	mu sync.Mutex
	// objects has the groups of each object, starting with the group that was written longest ago.
	objects map[objectKey][]*eventGroup
}

// eventGroup is a series of an object's events that say the same.
type eventGroup struct {
	hash uint64
	// refreshAt is the time from which an event of this group bypasses the rate limit.
	refreshAt time.Time
	// held is the latest repeat that waits for its turn, or nil. It includes the count of earlier ones.
	held *pendingEvent
}

func isHeld(group *eventGroup) bool { return group.held != nil }

// isOutdatedBy reports whether the held event must not be written after the newer event. client-go
// combines the events of one source and reason, so the old message would overwrite the new message.
func (g *eventGroup) isOutdatedBy(newer *corev1.Event) bool {
	return isHeld(g) && g.held.event.Reason == newer.Reason && g.held.event.Source == newer.Source
}

func newRepeats(enqueue func(*pendingEvent) bool) *repeats {
	return &repeats{
		enqueue: enqueue,
		limiter: flowcontrol.NewTokenBucketRateLimiter(repeatQPS, repeatBurst),
		turns:   workqueue.NewTyped[objectKey](),
		seed:    maphash.MakeSeed(),
		objects: map[objectKey][]*eventGroup{},
	}
}

// errorReasons are the reasons of the events that quote an error at each attempt.
var errorReasons = []string{wellknown.EventProvisioningFailed, wellknown.EventVolumeFailedDelete, wellknown.EventOperationNotRecorded}

// groupHash returns a hash that is equal for an event and its repeats. If the event quotes an
// error, words with digits are ignored, because many drivers add a request ID or a time. In other
// events, those words matter, because they name a PersistentVolume or a deadline.
func (r *repeats) groupHash(event *corev1.Event) uint64 {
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

// add enqueues the event, or holds it back if it is a repeat that exceeds the rate.
func (r *repeats) add(event *corev1.Event) {
	pending := &pendingEvent{event: event}
	if !isRateLimited(event) {
		r.enqueue(pending)
		return
	}

	key := objectKeyOf(event)
	hash := r.groupHash(event)
	r.mu.Lock()
	defer r.mu.Unlock()

	groups := r.objects[key]
	groupIndex := slices.IndexFunc(groups, func(group *eventGroup) bool { return group.hash == hash })
	for _, group := range groups {
		if group.hash != hash && group.isOutdatedBy(event) {
			group.held = nil
		}
	}

	switch {
	case isSuccess(event.Reason):
		// Drop the held events, because a failure that was written after the success would mislead.
		delete(r.objects, key)
		pending.spamExempt = true
		r.enqueue(pending)
	case groupIndex >= 0:
		r.addRepeat(key, groups[groupIndex], pending)
	default:
		pending.spamExempt = len(groups) < maxGroups
		r.enqueueAndRemember(key, &eventGroup{hash: hash}, pending)
	}
}

// isRateLimited reports whether repeats of the event are limited, because thousands of objects may
// repeat it during an outage. Other events, like the warnings on the sidecar's pod, are not limited.
// They can be about different volumes and yet differ only in digits, so they would look like repeats.
func isRateLimited(event *corev1.Event) bool {
	switch event.InvolvedObject.Kind {
	case "PersistentVolumeClaim", "PersistentVolume":
		return true
	case "Lease":
		return slices.Contains(errorReasons, event.Reason) && !isIrreplaceableReport(event)
	}
	return false
}

// addRepeat enqueues the repeat if the rate allows it, and otherwise holds it. The caller must hold mu.
func (r *repeats) addRepeat(key objectKey, group *eventGroup, pending *pendingEvent) {
	objectHasHeldEvents := slices.ContainsFunc(r.objects[key], isHeld)
	if group.held != nil {
		pending.replaced = group.held.replaced + 1
	}
	group.held = pending

	// If the object already has a held event, this repeat waits for the object's turn too.
	if !objectHasHeldEvents {
		if allowed := r.limiter.TryAccept(); allowed {
			r.release(key, group)
		}
	}
	if isHeld(group) {
		r.turns.Add(key)
	}
}

// release enqueues the held event. The caller must hold mu.
func (r *repeats) release(key objectKey, group *eventGroup) {
	held := group.held
	group.held = nil
	r.objects[key] = slices.DeleteFunc(r.objects[key], func(other *eventGroup) bool { return other == group })
	r.enqueueAndRemember(key, group, held)
}

// enqueueAndRemember enqueues the event, and appends its group to the groups of the object. If the
// backlog is full, the group is not remembered, so its next event does not count as a repeat. The
// caller must hold mu.
func (r *repeats) enqueueAndRemember(key objectKey, group *eventGroup, pending *pendingEvent) {
	if enqueued := r.enqueue(pending); enqueued && len(r.objects[key]) < maxGroups {
		// The time is random so that the events of an outage aren't all refreshed together.
		group.refreshAt = time.Now().Add(loop.JitterAround(minRefresh, minRefresh, maxRefresh))
		r.objects[key] = append(r.objects[key], group)
	}
}

// run releases held events until ctx ends.
func (r *repeats) run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	defer r.turns.ShutDown()
	running.Go(func() { r.giveTurns(ctx) })

	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(refreshInterval):
			r.refresh()
		}
	}
}

// giveTurns releases one event of each object in turn, at the shared rate.
func (r *repeats) giveTurns(ctx context.Context) {
	for r.limiter.Wait(ctx) == nil {
		// Skip the objects that no longer have a held event, so that they don't use up the rate.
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

// refresh handles the groups whose refreshAt has passed. If such a group has a held event, refresh
// releases the event. If not, it forgets the group, so that the next event doesn't count as a repeat.
func (r *repeats) refresh() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	needsRefresh := func(group *eventGroup) bool { return !now.Before(group.refreshAt) }

	for key, groups := range r.objects {
		for _, group := range slices.Clone(groups) {
			if needsRefresh(group) && isHeld(group) {
				r.release(key, group)
			}
		}
		r.objects[key] = slices.DeleteFunc(r.objects[key],
			func(group *eventGroup) bool { return needsRefresh(group) && !isHeld(group) })
		if len(r.objects[key]) == 0 {
			delete(r.objects, key)
		}
	}
}

// drop forgets the held events.
func (r *repeats) drop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, groups := range r.objects {
		for _, group := range groups {
			group.held = nil
		}
	}
}
