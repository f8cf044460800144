package provisioner

import (
	"cmp"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/csi-sidecars/external-provisioner/pkg/controllers/provisioner/internal/claimstate"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/volume"
)

// attemptFailed notes and counts a failed attempt. metrics.provisionFailed counts by the rules of
// external-provisioner, which differ.
func (c *Controller) attemptFailed(claim *corev1.PersistentVolumeClaim, reason provisioning.FailureReason) {
	c.failing.add(claim, reason)
	c.metrics.countReason(c.metrics.attemptsFailed, claim, string(reason))
}

// ignored notes and counts that a claim was processed without an attempt.
func (c *Controller) ignored(claim *corev1.PersistentVolumeClaim, reason provisioning.IgnoreReason) {
	c.failing.remove(claim.UID)
	c.metrics.countReason(c.metrics.claimsIgnored, claim, string(reason))
}

// rescheduledFor is how long a failure counts after the selected node has changed. A claim that fails on one node after
// the other keeps failing, but one whose pod is gone gets no further attempt that could end its failure.
const rescheduledFor = 5 * time.Minute

// failing has the claims whose last attempt has failed. It decides which claims a recreated class
// wakes and whose Secrets are polled, and two gauges read it. Safe for concurrent use.
type failing struct {
	claim func(types.UID) *corev1.PersistentVolumeClaim
	state func(types.UID) provisioning.State

	mu    sync.Mutex
	byUID map[types.UID]failure
}

type failure struct {
	class, node string
	first, at   time.Time
	unsaved     bool // the volume exists, and its PersistentVolume was refused
}

func (f *failing) add(claim *corev1.PersistentVolumeClaim, reason provisioning.FailureReason) {
	f.mu.Lock()
	defer f.mu.Unlock()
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

// onUpdate takes the previous version of a claim. Its failure must stay ended if the same node is selected again.
func (f *failing) onUpdate(old *corev1.PersistentVolumeClaim) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last := f.byUID[old.UID]; !last.unsaved && last.isOverFor(old) {
		delete(f.byUID, old.UID)
	}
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
	for uid, last := range f.byUID {
		if last.unsaved == unsaved && !f.hasEnded(uid, last) {
			classes = append(classes, last.class)
		}
	}
	return classes
}

// hasEnded reports whether a failure has ended without a successful attempt.
func (f *failing) hasEnded(uid types.UID, last failure) bool {
	if last.unsaved {
		_, unsaved := f.state(uid).(provisioning.Unsaved)
		return !unsaved
	}
	return last.isOverFor(f.claim(uid))
}

func (f failure) isOverFor(claim *corev1.PersistentVolumeClaim) bool {
	hasLeftNode := claim != nil && volume.SelectedNode(claim) != f.node && time.Since(f.at) > rescheduledFor
	return hasLeftNode || claimstate.IsBoundOrDeleted(claim)
}
