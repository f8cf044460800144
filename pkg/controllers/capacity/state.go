package capacity

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
	"github.com/csi-sidecars/external-provisioner/pkg/volume/topology"
)

// ownWriteTTL is how long the state trusts the response to a write that the watch hasn't confirmed.
// It is much longer than the lag of a watch, so an object that doesn't appear in time was deleted.
const ownWriteTTL = 3 * time.Minute

// ticksPerInterval divides the poll interval into ticks. Polls are rounded down to a tick so that they
// share a wake-up, because waking an idle process costs more CPU than a GetCapacity call.
const ticksPerInterval = 60

// replacementGrace is how long the objects of a deleted class stay. The parameters of a class are
// immutable, so tools delete and recreate a class to change them. Its objects should survive that.
const replacementGrace = 250 * time.Millisecond

// state is the controller's memory of which CSIStorageCapacity objects should exist and which do.
// Each pair of an eligible StorageClass and a topology segment should have one. A pair is due when
// a worker should bring it up to date. The state does no I/O and is not safe for concurrent use.
type state struct {
	// interval is the poll interval.
	interval time.Duration
	// topologyOptional means that nodes without topology keys can get volumes.
	topologyOptional bool
	owner            ownerLookup
	// firstTick is when the first pair was polled. Ticks count from it, so they differ between nodes.
	firstTick time.Time

	segments map[topology.Segment]struct{}
	// classes maps the names of eligible classes to their allowedTopologies. Nil allows all segments.
	classes map[string][]corev1.TopologySelectorTerm
	// pairs has every pair that is desired or has an object.
	pairs map[Key]*pair
	// byUID has the pair of each known object.
	byUID map[types.UID]*pair
	// due has the pairs that have become due since the last call of takeDue.
	due    []Key
	counts counts
}

// counts are the numbers that the metrics show.
type counts struct {
	goal     int
	current  int
	obsolete int
}

// pair is the state of one StorageClass in one segment.
type pair struct {
	key Key
	// desired reports that the pair should have an object.
	desired bool
	// objects normally has one element. Any further ones are duplicates.
	objects []object
	// classUID identifies the StorageClass that the objects describe. If the class is recreated, this
	// stays the old UID until the driver has reported the capacity for the new class.
	classUID types.UID
	// deleted has the objects that were deleted since a worker last began on the pair. It keeps a late
	// response to a write from bringing a deleted object back into the state.
	deleted []types.UID

	// keepUntil is when the objects may be deleted if the pair isn't desired.
	keepUntil time.Time
	// failingSince is when the work on the pair began to fail, or zero if it last succeeded.
	failingSince time.Time
	// dueAt is when the pair is due. It is zero if the pair is due at once.
	dueAt time.Time
	// refreshQueued reports that an event has made the pair due since the work on it last began.
	refreshQueued bool
	// firstPollScheduled reports that the first poll has been scheduled, at a random time.
	firstPollScheduled bool

	// counts is the pair's part of state.counts.
	counts counts
}

// object is the newest known version of a CSIStorageCapacity object. It is read-only.
type object struct {
	*storagev1.CSIStorageCapacity
	// expires is when the object is forgotten, unless the watch confirms this version. It is zero once
	// the watch has done so. See ownWriteTTL.
	expires time.Time
}

func newState(interval time.Duration) *state {
	return &state{
		interval: interval,
		segments: map[topology.Segment]struct{}{},
		classes:  map[string][]corev1.TopologySelectorTerm{},
		pairs:    map[Key]*pair{},
		byUID:    map[types.UID]*pair{},
	}
}

// changeSegments adds and removes segments, and updates which pairs are desired.
func (s *state) changeSegments(added, removed []topology.Segment) {
	var keyless topology.Segment
	wasKeylessPublished := s.publishes(keyless)
	for _, segment := range removed {
		delete(s.segments, segment)
	}
	for _, segment := range added {
		s.segments[segment] = struct{}{}
	}

	affected := slices.Concat(removed, added)
	// Whether the segment without keys gets objects depends on the other segments.
	if s.publishes(keyless) != wasKeylessPublished {
		affected = append(affected, keyless)
	}
	for _, segment := range affected {
		for class, terms := range s.classes {
			s.setDesired(Key{Class: class, Segment: segment}, s.publishes(segment) && allowed(terms, segment))
		}
	}
}

// publishes reports whether a segment gets objects.
func (s *state) publishes(segment topology.Segment) bool {
	// The segment without keys matches every node, so its objects would hide that other nodes are full.
	if segment.IsEmpty() && len(s.segments) > 1 && !s.topologyOptional {
		return false
	}
	_, exists := s.segments[segment]
	return exists
}

// setClass adds or updates an eligible class and makes all its pairs due.
func (s *state) setClass(class string, terms []corev1.TopologySelectorTerm) {
	s.classes[class] = terms
	for segment := range s.segments {
		s.setDesired(Key{Class: class, Segment: segment}, s.publishes(segment) && allowed(terms, segment))
	}
}

// removeClass removes a class that was deleted or is not eligible.
func (s *state) removeClass(class string) {
	delete(s.classes, class)
	for segment := range s.segments {
		s.setDesired(Key{Class: class, Segment: segment}, false)
	}
}

// awaitReplacement postpones the deletion of the objects of a class that has just been deleted.
func (s *state) awaitReplacement(class string, now time.Time) {
	for segment := range s.segments {
		if p := s.pairs[Key{Class: class, Segment: segment}]; p != nil {
			p.keepUntil = now.Add(replacementGrace)
		}
	}
}

// recordClass notes which class the objects of a pair describe. The class may be nil.
func (s *state) recordClass(key Key, class *storagev1.StorageClass) {
	if p := s.pairs[key]; p != nil && class != nil {
		p.classUID = class.UID
	}
}

// setDesired sets whether a pair should have an object, and makes it due.
func (s *state) setDesired(key Key, desired bool) {
	if p := s.pairs[key]; p != nil || desired {
		p = s.ensurePair(key)
		p.desired = desired
		s.pairChanged(p, true)
	}
}

// ensurePair returns the pair, and adds it if it is new.
func (s *state) ensurePair(key Key) *pair {
	if s.pairs[key] == nil {
		s.pairs[key] = &pair{key: key}
	}
	return s.pairs[key]
}

// pairChanged updates the counts after a pair has changed, and makes the pair due if makeDue is set.
// It removes a pair that is not desired and has no objects.
func (s *state) pairChanged(p *pair, makeDue bool) {
	var updated counts
	if p.desired {
		updated.goal = 1
		if p.current() != nil {
			updated.current = 1
		}
	}
	updated.obsolete = len(p.objects) - updated.current
	s.counts.goal += updated.goal - p.counts.goal
	s.counts.current += updated.current - p.counts.current
	s.counts.obsolete += updated.obsolete - p.counts.obsolete
	p.counts = updated

	switch {
	case !p.desired && len(p.objects) == 0:
		delete(s.pairs, p.key)
	case makeDue:
		p.dueAt = time.Time{}
		p.refreshQueued = true
		s.due = append(s.due, p.key)
	}
}

// takeDue returns the pairs that became due since the last call, sorted.
func (s *state) takeDue() []Key {
	due := s.due
	s.due = nil
	slices.SortFunc(due, compareKeys)
	return due
}

// current returns the object to keep, or nil if there is none or the pair isn't desired. Among
// duplicates it picks the oldest, then the first by name, so that all instances keep the same one.
func (p *pair) current() *storagev1.CSIStorageCapacity {
	var first *storagev1.CSIStorageCapacity
	for _, o := range p.objects {
		if p.desired && o.DeletionTimestamp == nil && (first == nil || older(o.CSIStorageCapacity, first)) {
			first = o.CSIStorageCapacity
		}
	}
	return first
}

func older(a, b *storagev1.CSIStorageCapacity) bool {
	if !a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return a.CreationTimestamp.Before(&b.CreationTimestamp)
	}
	return a.Name < b.Name
}

// surplus returns the objects to delete.
func (p *pair) surplus() []*storagev1.CSIStorageCapacity {
	var surplus []*storagev1.CSIStorageCapacity
	current := p.current()
	for _, o := range p.objects {
		if o.CSIStorageCapacity != current && o.DeletionTimestamp == nil {
			surplus = append(surplus, o.CSIStorageCapacity)
		}
	}
	return surplus
}

func (p *pair) indexOf(uid types.UID) int {
	return slices.IndexFunc(p.objects, func(o object) bool { return o.UID == uid })
}

// observe stores an object, unless a newer version is known. expires is zero if the object comes
// from the watch, and is set if it is the response to a write.
func (s *state) observe(observed *storagev1.CSIStorageCapacity, expires time.Time) {
	if p := s.byUID[observed.UID]; p != nil {
		known := p.objects[p.indexOf(observed.UID)]
		order, err := resourceversion.CompareResourceVersion(observed.ResourceVersion, known.ResourceVersion)
		// Ignore an older version. Also ignore the response to a write whose version is already known,
		// because storing it would make a confirmed object expire.
		if err == nil && (order < 0 || order == 0 && !expires.IsZero()) {
			return
		}
	}
	s.replace(observed, expires)
}

// observeWrite stores the response to a write, unless the watch has already shown the object's deletion.
func (s *state) observeWrite(written *storagev1.CSIStorageCapacity, now time.Time) {
	if p := s.pairs[keyOf(written)]; p == nil || !slices.Contains(p.deleted, written.UID) {
		s.observe(written, now.Add(ownWriteTTL))
	}
}

// observeUpdate stores an object that has replaced previous in the informer's cache.
func (s *state) observeUpdate(previous, observed *storagev1.CSIStorageCapacity) {
	if order, err := resourceversion.CompareResourceVersion(
		observed.ResourceVersion, previous.ResourceVersion,
	); err == nil && order > 0 {
		s.observe(observed, time.Time{})
		return
	}
	// A watch delivers only growing resource versions, so this version comes from a new list. It
	// overrides the known version, because higher versions no longer exist after a restore of etcd.
	s.replace(observed, time.Time{})
}

// replace stores an object in place of the known version.
func (s *state) replace(observed *storagev1.CSIStorageCapacity, expires time.Time) {
	key := keyOf(observed)
	if p := s.byUID[observed.UID]; p != nil {
		if p.key == key {
			hadObject := p.current() != nil
			p.objects[p.indexOf(observed.UID)] = object{observed, expires}
			// Foreground deletion begins with an update, after which the object counts as missing.
			lost := hadObject && p.current() == nil
			s.pairChanged(p, lost || len(p.surplus()) > 0)
			return
		}
		s.forget(observed.UID) // The object now belongs to another pair.
	}

	p := s.ensurePair(key)
	p.objects = append(p.objects, object{observed, expires})
	s.byUID[observed.UID] = p
	s.pairChanged(p, len(p.surplus()) > 0)
}

// forget removes an object that was deleted or is no longer ours. A pair that thereby loses its
// current object becomes due.
func (s *state) forget(uid types.UID) {
	p := s.byUID[uid]
	if p == nil {
		return
	}
	at := p.indexOf(uid)
	current := p.current()
	lost := current != nil && current.UID == uid

	p.objects = slices.Delete(p.objects, at, at+1)
	p.deleted = append(p.deleted, uid)
	delete(s.byUID, uid)
	s.pairChanged(p, lost)
}

// view returns a copy of the pair. It first removes objects that the watch didn't confirm in time.
func (s *state) view(key Key, now time.Time) view {
	p := s.pairs[key]
	if p == nil {
		return view{key: key}
	}
	for _, o := range slices.Clone(p.objects) {
		if !o.expires.IsZero() && now.After(o.expires) {
			s.forget(o.UID)
		}
	}
	return view{key: key, desired: p.desired, classUID: p.classUID, object: p.current(), surplus: p.surplus()}
}

// begin starts the work on a pair if it is due, and otherwise returns how long to wait. needed is
// false if the pair needs no work, now or later.
func (s *state) begin(key Key, now time.Time) (wait time.Duration, needed bool) {
	p := s.pairs[key]
	if p == nil || !p.desired && len(p.surplus()) == 0 {
		return 0, false
	}
	if wait := p.keepUntil.Sub(now); wait > 0 && !p.desired {
		return wait, true
	}
	if wait := p.dueAt.Sub(now); wait > 0 {
		return wait, true
	}
	p.refreshQueued = false
	p.deleted = nil
	return 0, true
}

// fail notes that the work on a pair has failed, and returns for how long it has been failing.
func (s *state) fail(key Key, now time.Time) time.Duration {
	p := s.pairs[key]
	if p == nil {
		return 0
	}
	if p.failingSince.IsZero() {
		p.failingSince = now
	}
	return now.Sub(p.failingSince)
}

// end schedules the next poll of a pair whose work has succeeded.
func (s *state) end(key Key, begun time.Time) {
	p := s.pairs[key]
	if p == nil {
		return
	}
	p.failingSince = time.Time{}
	if p.refreshQueued { // An event during the work has already made the pair due again.
		return
	}

	p.dueAt = begun.Add(s.interval)
	if !p.firstPollScheduled {
		// A random delay spreads out the pairs that were published together at startup.
		p.firstPollScheduled = true
		p.dueAt = begun.Add(loop.JitterBetween(s.interval/10, s.interval-1))
	}

	// Round down to a tick; see ticksPerInterval.
	if s.firstTick.IsZero() {
		s.firstTick = begun
	}
	p.dueAt = s.firstTick.Add(p.dueAt.Sub(s.firstTick).Truncate(s.interval / ticksPerInterval))
}

// refreshReachable makes the pairs due whose capacity a volume of the class may use. These are the
// pairs of all classes in the segments that the volume's affinity selects. If the affinity selects no
// known segment, all pairs of the volume's class become due instead.
func (s *state) refreshReachable(class string, affinity *corev1.VolumeNodeAffinity) {
	found := false
	if affinity != nil && affinity.Required != nil {
		for _, term := range affinity.Required.NodeSelectorTerms {
			if segment, ok := topology.SegmentOfTerm(term); ok {
				found = s.refreshSegment(segment) || found
			}
		}
	}
	if !found {
		s.refreshClass(class)
	}
}

// refreshSegment makes all pairs of a segment due. If the driver has no such segment, it uses the
// narrower ones within it, such as the zones of a region. It reports whether it found a segment.
func (s *state) refreshSegment(segment topology.Segment) bool {
	matching := []topology.Segment{segment}
	if _, known := s.segments[segment]; !known {
		matching = nil
		for candidate := range s.segments {
			if segment.In(candidate) {
				matching = append(matching, candidate)
			}
		}
	}
	for _, segment := range matching {
		for class := range s.classes {
			s.refresh(Key{Class: class, Segment: segment})
		}
	}
	return len(matching) > 0
}

func (s *state) refreshClass(class string) {
	for segment := range s.segments {
		s.refresh(Key{Class: class, Segment: segment})
	}
}

// refresh makes a desired pair due, unless the pair is already queued. Without that exception, every
// failed CreateVolume call during an outage would sort and queue all pairs of its class again.
func (s *state) refresh(key Key) {
	if p := s.pairs[key]; p != nil && p.desired && !p.refreshQueued {
		s.pairChanged(p, true)
	}
}
