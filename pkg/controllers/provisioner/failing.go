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

// attemptFailed marks the claim as failing, and counts the failed attempt by its reason. The
// separate counter in metrics.provisionFailed follows the different rules of external-provisioner.
func (c *Controller) attemptFailed(claim *corev1.PersistentVolumeClaim, reason provisioning.FailureReason) {
	c.failing.add(claim, reason)
	c.metrics.countReason(c.metrics.attemptsFailed, claim, string(reason))
}

// ignored counts a claim that was processed without an attempt, and no longer treats it as failing.
func (c *Controller) ignored(claim *corev1.PersistentVolumeClaim, reason provisioning.IgnoreReason) {
	c.failing.remove(claim.UID)
	c.metrics.countReason(c.metrics.claimsIgnored, claim, string(reason))
}

// rescheduledFor is how long a failure still counts if the claim's selected node has changed since.
// A claim that fails on one node after another should keep counting as failing. But a claim whose
// pod is gone gets no further attempt, so its failure has to expire.
const rescheduledFor = 5 * time.Minute

// failing tracks the claims whose last provisioning attempt has failed. It determines which claims
// are retried when their StorageClass is recreated, and whose Secrets are polled. Two gauges read
// it too. It is safe for concurrent use.
type failing struct {
	// claim and state look up the cached claim and its provisioning state.
	claim func(types.UID) *corev1.PersistentVolumeClaim
	state func(types.UID) provisioning.State

	mu    sync.Mutex
	byUID map[types.UID]failure
}

// failure describes the failed attempts of a claim.
type failure struct {
	class string
	// node is the claim's selected node at the last failure.
	node string
	// firstAt is when the claim began to fail, and lastAt is when it last failed.
	firstAt time.Time
	lastAt  time.Time
	// unsaved means that the volume exists, but its PersistentVolume couldn't be saved.
	unsaved bool
}

func (f *failing) add(claim *corev1.PersistentVolumeClaim, reason provisioning.FailureReason) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.byUID[claim.UID] = failure{
		class:   volume.ClassName(claim),
		node:    volume.SelectedNode(claim),
		firstAt: cmp.Or(f.byUID[claim.UID].firstAt, time.Now()),
		lastAt:  time.Now(),
		unsaved: reason == provisioning.ReasonNotSaved,
	}
}

func (f *failing) remove(claim types.UID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.byUID, claim)
}

// onUpdate drops a failure that was already over for the previous version of an updated claim.
// Otherwise the failure would count again if the same node were selected again.
func (f *failing) onUpdate(old *corev1.PersistentVolumeClaim) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last := f.byUID[old.UID]; !last.unsaved && last.isOverFor(old) {
		delete(f.byUID, old.UID)
	}
}

// since returns when the claim began to fail, or the zero time if it has no failure.
func (f *failing) since(claim types.UID) time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.byUID[claim].firstAt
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

// classes returns the class of each failing claim. If unsaved is true, it covers the claims whose
// PersistentVolume can't be saved, and otherwise those that fail to get a volume.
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

// isOverFor reports whether the failure no longer applies to the claim, which is nil if it is gone.
func (f failure) isOverFor(claim *corev1.PersistentVolumeClaim) bool {
	hasLeftNode := claim != nil && volume.SelectedNode(claim) != f.node && time.Since(f.lastAt) > rescheduledFor
	return hasLeftNode || claimstate.IsBoundOrDeleted(claim)
}
