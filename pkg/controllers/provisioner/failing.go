package provisioner

import (
	"cmp"
	"maps"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// rescheduledFor is how long a failure counts after the selected node has changed. A claim that fails on one node after
// the other keeps failing, but one whose pod is gone gets no further attempt that could end its failure.
const rescheduledFor = 5 * time.Minute

// failing has the claims whose last attempt has failed, for gauges and for waking them after a repair.
// A claim that never fails has no entry. Safe for concurrent use.
type failing struct {
	claim func(types.UID) *corev1.PersistentVolumeClaim
	state func(types.UID) provisioning.State

	mu      sync.Mutex
	byUID   map[types.UID]failure
	pruneAt int // the size of byUID that calls for prune, which bounds it if nobody scrapes
}

type failure struct {
	class, node string
	first, at   time.Time
	unsaved     bool // the volume exists, and its PersistentVolume was refused
}

func (f *failing) add(claim *corev1.PersistentVolumeClaim, reason provisioning.FailureReason) {
	if reason == provisioning.ReasonNotRecorded {
		return // the attempt goes on
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.byUID) >= f.pruneAt {
		f.prune()
	}
	f.byUID[claim.UID] = failure{
		class:   volume.ClassName(claim),
		node:    volume.SelectedNode(claim),
		first:   cmp.Or(f.byUID[claim.UID].first, time.Now()),
		at:      time.Now(),
		unsaved: reason == provisioning.ReasonNotSaved,
	}
}

func (f *failing) remove(claim types.UID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byUID, claim)
}

// since returns when the claim began to fail; zero if it doesn't.
func (f *failing) since(claim types.UID) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byUID[claim].first
}

// claimsOf returns the failing claims of a class.
func (f *failing) claimsOf(class string) (claims []types.UID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for uid, last := range f.byUID {
		if last.class == class && !f.hasEnded(uid, last) {
			claims = append(claims, uid)
		}
	}
	return claims
}

// classes returns the class of each claim that fails to get a volume or, with unsaved, its PersistentVolume.
func (f *failing) classes(unsaved bool) (classes []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.prune()
	for _, last := range f.byUID {
		if last.unsaved == unsaved {
			classes = append(classes, last.class)
		}
	}
	return classes
}

// prune drops the failures that have ended without a successful attempt. The caller holds mu.
func (f *failing) prune() {
	maps.DeleteFunc(f.byUID, f.hasEnded)
	f.pruneAt = 2 * len(f.byUID)
}

func (f *failing) hasEnded(uid types.UID, last failure) bool {
	if last.unsaved {
		_, unsaved := f.state(uid).(provisioning.Unsaved)
		return !unsaved
	}
	claim := f.claim(uid)
	return claim == nil || claim.DeletionTimestamp != nil || claim.Spec.VolumeName != "" ||
		volume.SelectedNode(claim) != last.node && time.Since(last.at) > rescheduledFor
}
