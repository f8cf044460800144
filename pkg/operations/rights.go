package operations

import (
	"context"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"
)

// verbs are the RBAC verbs that the actions need.
var verbs = map[action]string{getLease: "get", createLease: "create", writeOperation: "update", renewLease: "update", clearOperation: "update"}

// observe handles the error of a request. If it is a 403 and the verb is not granted, operations go on without protection. mu is not
// held.
func (s *Store) observe(ctx context.Context, verb string, err error) {
	if !apierrors.IsForbidden(err) {
		return
	}
	missing := s.cfg.Rights.Observe(ctx, verb, err)
	if missing == nil || !s.cfg.Rights.Denied(verb) {
		return
	}
	s.mu.Lock()
	defer s.unlock()
	if s.denied != nil {
		return
	}
	klog.FromContext(ctx).Error(missing, "Operations cannot be recorded: a volume may be orphaned if this process is killed during its CreateVolume call")
	s.denied, s.discovery.at = missing, time.Now().Add(recheckInterval)
	s.updateReady()
	for _, e := range s.tracker.entries {
		if e.status.State == Waiting && !e.isRecovered() {
			s.tracker.drop(e)
			s.tracker.unprotect(e, "denied", missing)
			s.tracker.notify(e.op.Claim.UID)
		}
	}
}

// recheckRights asks whether missing rights have been granted. mu is not held.
func (s *Store) recheckRights(ctx context.Context) {
	s.mu.Lock()
	denied := s.denied
	s.mu.Unlock()
	if denied == nil {
		return
	}
	s.cfg.Rights.AskAgain(ctx)
	for _, verb := range verbs {
		if s.cfg.Rights.Denied(verb) {
			return
		}
	}
	klog.FromContext(ctx).Info("Operations can be recorded again")
	s.mu.Lock()
	s.denied = nil
	s.mu.Unlock()
}
