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

// noteIgnored counts a claim that was processed without an attempt, and stops treating it as failing.
func (c *Controller) noteIgnored(claim *corev1.PersistentVolumeClaim, reason provisioning.IgnoreReason) {
	c.failing.remove(claim.UID)
	c.metrics.countReason(c.metrics.claimsIgnored, claim, string(reason))
}

// keepAfterReschedule is how long a failure still counts if the claim's selected node has changed since.
// A claim that fails on one node after another should keep counting as failing. But a claim whose
// pod is gone gets no further attempt, so its failure has to expire.
const keepAfterReschedule = 5 * time.Minute

// failing tracks the claims whose last attempt has failed. The controller uses it to choose which
// claims to retry when their StorageClass is recreated, and whose Secrets to poll. Two gauges count
// the failing claims. It is safe for concurrent use.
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

// onUpdate drops a failure that had already ended for old, the previous version of an updated
// claim. If the failure were kept, it would count again when its node is selected again.
func (f *failing) onUpdate(old *corev1.PersistentVolumeClaim) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if last := f.byUID[old.UID]; !last.unsaved && last.hasEndedFor(old) {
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

// hasEnded reports whether a failure no longer applies, although no attempt has succeeded.
func (f *failing) hasEnded(uid types.UID, last failure) bool {
	if last.unsaved {
		_, isStillUnsaved := f.state(uid).(provisioning.Unsaved)
		return !isStillUnsaved
	}
	return last.hasEndedFor(f.claim(uid))
}

// hasEndedFor reports whether the failure no longer applies to the claim, which is nil if it is gone.
func (f failure) hasEndedFor(claim *corev1.PersistentVolumeClaim) bool {
	hasLeftNode := claim != nil && volume.SelectedNode(claim) != f.node && time.Since(f.lastAt) > keepAfterReschedule
	return hasLeftNode || claimstate.IsBoundOrDeleted(claim)
}
