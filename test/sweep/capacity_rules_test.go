package sweep

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// Each segment and class has one true object. Only a change that causes no event may wait for a poll.
	capacityMissing    rule = "capacity is missing"
	capacitySurplus    rule = "capacity is obsolete or duplicated"
	capacityOfOldClass rule = "capacity of a replaced class stays"
	capacityOutdated   rule = "capacity is outdated"
	// The scheduler is never needlessly without an object, and none promises room that a node never had.
	capacityGap      rule = "deleted capacity that the scheduler needs"
	capacityInvented rule = "promised room that a node never had"
)

const (
	// pollInterval is so long that a poll rarely makes up for a missed event.
	pollInterval = 10 * time.Minute
	// ownerLookupAge is how long the sidecar may go on setting an owner that is gone.
	ownerLookupAge = 15 * time.Second
	// fewMinutes is how long the sidecar may believe in an object that its watch has never shown.
	fewMinutes = 3 * time.Minute

	volumeSize = 1 << 30
	zoneSize   = 100 * volumeSize
)

// These are parameters of a class. Mirrored volumes take twice the space.
var (
	mirrored   = map[string]string{"mirrored": "true"}
	misspelled = map[string]string{"mirored": "true"}
)

func hasTypo(parameters map[string]string) bool { return maps.Equal(parameters, misspelled) }

func (w *world) isMisspelled(name string) bool {
	class := classes.get(w, name)
	return class != nil && hasTypo(class.Parameters)
}

// pair is a class with a topology segment, in the syntax of a label selector.
type pair struct{ class, segment string }

func pairOf(object *capacity) pair {
	return pair{object.StorageClassName, labels.Set(object.NodeTopology.MatchLabels).String()}
}

func ownerOf(object metav1.Object) types.UID {
	if owner := metav1.GetControllerOf(object); owner != nil {
		return owner.UID
	}
	return ""
}

// capacityFacts follow from what users and the storage system did.
type capacityFacts struct {
	// zoneSizes has the zones whose size isn't zoneSize. The zone "" is the whole storage system.
	zoneSizes map[string]int64
	// steady has the pairs that should have had an object ever since the story began.
	steady map[pair]bool
	// skipped has the pairs of objects that came and went while a watch was waiting for a relist.
	skipped map[pair]bool
	// wantedKeyless is set once the segment without keys has needed an object.
	wantedKeyless bool
	// needsPoll is set after a change that the sidecar may leave to its next poll.
	needsPoll     bool
	classReplaced time.Time
	ownersDeleted map[types.UID]time.Time
	// failedSinceReplacement has the zones for which GetCapacity has failed since classReplaced.
	failedSinceReplacement map[string]bool
	// gap is the pair that has last lost an object that it needs.
	gap pair
}

func newCapacityFacts() capacityFacts {
	return capacityFacts{
		zoneSizes:              map[string]int64{"": 10 * zoneSize},
		steady:                 map[pair]bool{},
		skipped:                map[pair]bool{},
		failedSinceReplacement: map[string]bool{},
		ownersDeleted:          map[types.UID]time.Time{},
	}
}

// room is the driver's true answer.
func (w *world) room(parameters map[string]string, zone string) int64 {
	room, isSet := w.zoneSizes[zone]
	if !isSet {
		room = zoneSize
	}
	if zone == firstPod {
		room -= int64(len(w.storage)) * volumeSize
	}
	if maps.Equal(parameters, mirrored) {
		room /= 2
	}
	return room
}

// wantedSegments returns the segments that should be published, each with its zone.
func (w *world) wantedSegments() map[string]string {
	zones := map[string]string{}
	for _, registration := range csiNodes.all(w) {
		segment := labels.Set{}
		for _, key := range registration.Spec.Drivers[0].TopologyKeys {
			segment[key] = nodes.get(w, registration.Name).Labels[key]
		}
		zones[segment.String()] = segment[topologyKey]
	}
	if len(zones) > 1 && !w.story.topologyOptional {
		delete(zones, "")
	}
	return zones
}

// wantedPairs returns the pairs that should have an object, each with its capacity.
func (w *world) wantedPairs() map[pair]int64 {
	wanted := map[pair]int64{}
	for segment, zone := range w.wantedSegments() {
		for _, class := range classes.all(w) {
			isEligible := class.Provisioner == driverName && *class.VolumeBindingMode != storagev1.VolumeBindingImmediate
			if isEligible && !hasTypo(class.Parameters) {
				wanted[pair{class.Name, segment}] = w.room(class.Parameters, zone)
			}
		}
	}
	return wanted
}

// noteWantedPairs is called after everything that a user does.
func (w *world) noteWantedPairs() {
	wanted := w.wantedPairs()
	maps.DeleteFunc(w.steady, func(p pair, _ bool) bool {
		_, isWanted := wanted[p]
		return !isWanted
	})
	if _, isWanted := w.wantedSegments()[""]; isWanted {
		w.wantedKeyless = true
	}
}

// checkCapacityWrite is called whenever an object is written or removed.
func (w *world) checkCapacityWrite(object *capacity, removed bool) {
	w.createdAt[object.UID] = cmp.Or(w.createdAt[object.UID], versionOf(object))
	if removed {
		w.noteSkippedLife(object)
		w.checkGap(object)
		return
	}

	selector := labels.SelectorFromSet(object.NodeTopology.MatchLabels)
	reachesZone := slices.ContainsFunc(nodes.all(w), func(node *corev1.Node) bool {
		return node.Labels[topologyKey] != "" && selector.Matches(labels.Set(node.Labels))
	})
	isNeededAnyway := selector.Empty() && w.wantedKeyless
	if reachesZone && object.Capacity.Value() > zoneSize && !isNeededAnyway {
		w.violate(capacityInvented, nil, describe(object))
	}
}

func (w *world) noteSkippedLife(removed *capacity) {
	for _, p := range w.processes {
		if s := p.stalls[string(capacities)]; s.lasts() && w.fault.effect == watchExpired && w.createdAt[removed.UID] > s.version {
			w.skipped[pairOf(removed)] = true
		}
	}
}

func (w *world) checkGap(removed *capacity) {
	p := pairOf(removed)
	if time.Since(w.ownersDeleted[ownerOf(removed)]) < ownerLookupAge {
		delete(w.steady, p)
	}
	if w.steady[p] && capacities.find(w, func(o *capacity) bool { return pairOf(o) == p }) == nil {
		w.gap = p
		w.violate(capacityGap, nil, fmt.Sprint(p))
	}
}

func (w *world) checkCapacity() {
	w.sleep(2 * lag) // This is enough for a backoff, and for a lookup of the owner.
	w.checkPairs()
	if w.isMisspelled(className) {
		const retries = 5 // The backoff has grown by now.
		before := w.sent["GetCapacity"]
		w.sleep(time.Minute)
		if calls := w.sent["GetCapacity"] - before; calls > retries*len(w.wantedSegments()) {
			w.violate(restless, nil, fmt.Sprint(calls, " calls in a minute for a refused class"))
		}
	}
	if len(w.skipped) > 0 { // From here on, the exception for such objects no longer applies.
		w.sleep(fewMinutes + pollInterval)
		clear(w.skipped)
	}
	if w.needsPoll {
		w.sleep(pollInterval)
	}
	w.checkContents()
	if w.hasUnpolledLateWrite() { // The exception for that ends with a poll.
		w.needsPoll = true
		w.sleep(pollInterval)
	}

	// There is no rest while calls for a misspelled class, or PVCs of a missing one, are retried.
	if w.isMisspelled(className) {
		w.take(replaceWell)
	}
	w.take(createClass)
	w.sleep(settleTime)
	const pollsPerInterval = 2 // A poll can come a little early.
	w.expectRest(pollInterval, pollsPerInterval*len(w.wantedPairs()))
	w.checkPairs()
	w.checkContents()
}

// hasUnpolledLateWrite reports whether the API server has carried out a write of capacity late, and
// the case hasn't waited for a poll since.
func (w *world) hasUnpolledLateWrite() bool {
	return w.fault.delivery == doneLate && strings.Contains(w.result.Case.Point, "update-capacity") && !w.needsPoll
}

// published leaves out the objects that are being deleted.
func (w *world) published() []*capacity {
	return slices.DeleteFunc(capacities.all(w), func(o *capacity) bool { return o.DeletionTimestamp != nil })
}

// checkPairs expects one object for each wanted pair, and no other.
func (w *world) checkPairs() {
	unmatched := w.wantedPairs()
	for _, object := range w.published() {
		_, isWanted := unmatched[pairOf(object)]
		switch {
		case w.isMisspelled(object.StorageClassName):
			w.violate(capacityOfOldClass, nil, describe(object))
		case !isWanted:
			w.violate(capacitySurplus, nil, describe(object))
		}
		delete(unmatched, pairOf(object))
	}
	for _, p := range w.missingPairs() {
		w.violate(capacityMissing, nil, fmt.Sprint(p))
	}
}

func (w *world) missingPairs() []pair {
	missing := w.wantedPairs()
	for _, object := range w.published() {
		delete(missing, pairOf(object))
	}
	return slices.Collect(maps.Keys(missing))
}

// checkContents expects each object to have the true capacity, and the owner of a running sidecar.
func (w *world) checkContents() {
	wanted := w.wantedPairs()
	for _, object := range w.published() {
		room, isWanted := wanted[pairOf(object)]
		isOwned := slices.ContainsFunc(w.processes, func(p *process) bool {
			return !p.dead && ownerOf(pods.get(w, p.pod)) == ownerOf(object)
		})
		isTrue := isOwned && object.Capacity.Value() == room && object.MaximumVolumeSize != nil && object.MaximumVolumeSize.Value() == room/2
		if isWanted && !isTrue {
			w.violate(capacityOutdated, nil, describe(object))
		}
	}
}
