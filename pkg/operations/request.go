package operations

import (
	"context"
	"maps"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// requestTimeout is the timeout of one request.
const requestTimeout = 10 * time.Second

// request is a request for the Lease of a slot, with a copy of what it needs of the slot.
type request struct {
	action action
	number int
	lease  *coordinationv1.Lease
	op     *Operation
	text   string // of op, for this Lease; only for writeOperation
}

// send sends the request and returns the response. After a 403 it asks whether the verb is granted. mu is not held.
func (s *Store) send(ctx context.Context, r request) response {
	resp := response{action: r.action, op: r.op, sentAt: time.Now()}
	limited, cancel := context.WithTimeout(ctx, requestTimeout)
	resp.lease, resp.err = s.do(limited, r, resp.sentAt)
	cancel()
	if resp.err == nil {
		resp.owned = s.cfg.names().owns(resp.lease)
	} else {
		s.observe(ctx, verbs[r.action], resp.err)
	}
	resp.receivedAt = time.Now()
	return resp
}

func (s *Store) do(ctx context.Context, r request, now time.Time) (*coordinationv1.Lease, error) {
	name := s.cfg.names().leaseName(r.number)
	lease := r.lease.DeepCopy()
	switch r.action {
	case getLease:
		return s.cfg.Leases.Get(ctx, name, metav1.GetOptions{})
	case createLease:
		lease = &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: name}}
		s.cfg.fill(lease, "", now)
		return s.cfg.Leases.Create(ctx, lease, metav1.CreateOptions{})
	case writeOperation:
		s.cfg.fill(lease, r.text, now)
	case renewLease:
		lease.Spec.RenewTime = &metav1.MicroTime{Time: now}
	case clearOperation:
		s.cfg.fill(lease, "", now)
		lease.Spec.HolderIdentity = new("")
	case noRequest:
	}
	// One empty entry clears the managed fields, so that the API server does not compute them for each write:
	// https://kubernetes.io/docs/reference/using-api/server-side-apply/#clearing-managedfields
	lease.ManagedFields = []metav1.ManagedFieldsEntry{{}}
	return s.cfg.Leases.Update(ctx, lease, metav1.UpdateOptions{})
}

// fill sets this process as the holder of the Lease, and its operation; an empty text means none.
func (c *Config) fill(lease *coordinationv1.Lease, text string, now time.Time) {
	if lease.Labels == nil {
		lease.Labels = map[string]string{}
	}
	maps.Copy(lease.Labels, c.Labels)
	maps.Copy(lease.Labels, c.names().labels())
	delete(lease.Annotations, wellknown.AnnForgetOperation)
	delete(lease.Annotations, wellknown.AnnOperation)
	if text != "" {
		if lease.Annotations == nil {
			lease.Annotations = map[string]string{}
		}
		lease.Annotations[wellknown.AnnOperation] = text
	}
	stamp := &metav1.MicroTime{Time: now}
	lease.Spec.HolderIdentity, lease.Spec.AcquireTime, lease.Spec.RenewTime = new(c.Identity), stamp, stamp
	lease.Spec.LeaseDurationSeconds = new(int32(leaseDuration / time.Second))
}
