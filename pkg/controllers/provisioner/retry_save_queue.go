package provisioner

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"
)

// The retries of all PersistentVolumes that couldn't be saved share this limit, which is
// external-provisioner's default rate.
const (
	failedSavesPerSecond = 5
	failedSavesBurst     = 100
)

// saveLimit limits the rate at which unsaved PersistentVolumes are retried. Only failed retries
// count against the limit. If an admission policy rejects thousands of PersistentVolumes, they
// cause little load. Once the policy allows them, they are saved at full speed.
// The retries during a shutdown aren't limited either.
type saveLimit struct{ failures *rate.Limiter }

func newSaveLimit() saveLimit {
	return saveLimit{rate.NewLimiter(failedSavesPerSecond, failedSavesBurst)}
}

// wait blocks until the limit has room for another failure, or until ctx ends.
func (l saveLimit) wait(ctx context.Context) error {
	for l.failures.Tokens() < 1 {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second / failedSavesPerSecond):
		}
	}
	return nil
}

// countFailure takes a token. Concurrent retries can overdraw the bucket, which prolongs the next wait.
func (l saveLimit) countFailure() { l.failures.Reserve() }

// aheadPerSuccess is how many other PersistentVolumes of the same namespace move ahead after a
// successful retry. With two, a namespace that a policy has exempted is finished in a few rounds.
const aheadPerSuccess = 2

// saveOrder chooses the unsaved PersistentVolumes that move ahead in the workqueue, where namespaces
// normally take turns. It identifies each one by its claim's UID, and is safe for concurrent use.
type saveOrder struct {
	mu sync.Mutex
	// namespaceOf has every claim that waits for a retry.
	namespaceOf map[types.UID]string
	// waiting has the same claims by namespace, except for those that were moved ahead.
	waiting map[string]sets.Set[types.UID]
}

func newSaveOrder() *saveOrder {
	return &saveOrder{namespaceOf: map[types.UID]string{}, waiting: map[string]sets.Set[types.UID]{}}
}

// add is called when a PersistentVolume begins to wait for a retry.
func (o *saveOrder) add(claim *corev1.PersistentVolumeClaim) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if _, known := o.namespaceOf[claim.UID]; known { // A claim that was moved ahead keeps its place.
		return
	}

	if o.waiting[claim.Namespace] == nil {
		o.waiting[claim.Namespace] = sets.New[types.UID]()
	}
	o.waiting[claim.Namespace].Insert(claim.UID)
	o.namespaceOf[claim.UID] = claim.Namespace
}

// remove is called when the retry begins.
func (o *saveOrder) remove(claim types.UID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	namespace := o.namespaceOf[claim]
	delete(o.namespaceOf, claim)
	delete(o.waiting[namespace], claim)
	if len(o.waiting[namespace]) == 0 {
		delete(o.waiting, namespace)
	}
}

// moveAhead chooses up to aheadPerSuccess claims of the namespace, which the caller must queue.
func (o *saveOrder) moveAhead(namespace string) (claims []types.UID) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for range aheadPerSuccess {
		if claim, found := o.waiting[namespace].PopAny(); found {
			claims = append(claims, claim)
		}
	}
	return claims
}

// isAhead reports whether moveAhead has chosen the claim, and its retry hasn't begun yet.
func (o *saveOrder) isAhead(claim types.UID) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	namespace, known := o.namespaceOf[claim]
	return known && !o.waiting[namespace].Has(claim)
}
