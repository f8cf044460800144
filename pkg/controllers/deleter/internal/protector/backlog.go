package protector

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/version"
	"k8s.io/client-go/discovery"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning"
	"github.com/csi-sidecars/external-provisioner/pkg/provisioning/deleteguard"
)

// kube-controller-manager may poll each released PersistentVolume (PV) that waits for its delete delay.
// This file warns when there are so many that it could slow down the binding of PVCs.

const (
	// backlogPause is the shortest time between two counts of the waiting volumes.
	backlogPause = time.Second
	// backlogRecheck is the longest time between two counts while many volumes wait. Which volumes
	// are polled can change without a signal, when a PVC is recreated or Kubernetes is upgraded.
	backlogRecheck = time.Minute
	// backlogRepeat is how often the version of Kubernetes is reread, and the pod's Warning is renewed.
	backlogRepeat = eventTTL / 2
)

// backlog is what is known about the load that waiting volumes put on kube-controller-manager.
type backlog struct {
	changed chan struct{}
	// server is the version of Kubernetes, or nil while that is unknown.
	server atomic.Pointer[version.Version]
	// askServerAt is the earliest time to read the version again, and warnPodAt to warn the pod
	// again. Only the goroutine of watchBacklog uses them.
	askServerAt time.Time
	warnPodAt   time.Time
}

// requestCount asks watchBacklog to count the waiting volumes again. It doesn't block.
func (b *backlog) requestCount() {
	select {
	case b.changed <- struct{}{}:
	default: // A count has already been requested.
	}
}

// watchBacklog warns while too many volumes wait for their delete delay, until ctx ends.
func (p *Protector) watchBacklog(ctx context.Context) {
	var recheck <-chan time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.backlog.changed:
		case <-recheck:
		}

		p.refreshServerVersion(ctx)
		waiting := p.pvsInDelay()
		recheck = nil
		if len(waiting) > deleteguard.MaxPolled {
			recheck = time.After(backlogRecheck)
			p.warnOfBacklog(ctx, p.filterPolled(waiting))
		}

		select {
		case <-ctx.Done():
		case <-time.After(backlogPause):
		}
	}
}

// refreshServerVersion reads the version of Kubernetes, unless the last attempt was too recent.
func (p *Protector) refreshServerVersion(ctx context.Context) {
	if time.Now().Before(p.backlog.askServerAt) {
		return
	}
	p.backlog.askServerAt = time.Now().Add(backlogRecheck) // This applies if the read fails.
	ctx, cancel := context.WithTimeout(ctx, backlogRecheck)
	defer cancel()

	var server *version.Version
	info, err := discovery.ToServerVersionInterfaceWithContext(p.background.Discovery()).ServerVersionWithContext(ctx)
	if err == nil {
		server, err = version.ParseGeneric(info.GitVersion)
	}
	if err != nil {
		klog.FromContext(ctx).V(2).Info(
			"Cannot read the version of Kubernetes, assuming that each waiting volume costs it requests", "err", err)
		return
	}
	p.backlog.server.Store(server)
	p.backlog.askServerAt = time.Now().Add(backlogRepeat)
}

// pvsInDelay returns this driver's PVs that wait for their delete delay, including those of other nodes.
func (p *Protector) pvsInDelay() (waiting []*corev1.PersistentVolume) {
	for _, name := range p.undeleted() {
		if pv := p.cache.PV(name); pv != nil && p.settings.OursPV(pv) && p.IsInDelay(pv) {
			waiting = append(waiting, pv)
		}
	}
	return waiting
}

// filterPolled filters waiting in place, and returns the PVs that kube-controller-manager polls.
func (p *Protector) filterPolled(waiting []*corev1.PersistentVolume) []*corev1.PersistentVolume {
	server := p.backlog.server.Load()
	return slices.DeleteFunc(waiting, func(pv *corev1.PersistentVolume) bool {
		return !deleteguard.IsPolled(server, p.cache.Claim(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name) != nil)
	})
}

// CountPolled returns the number of polled PVs for the gauge. With --node-deployment, each node counts
// only its own, so that the sum is right.
func (p *Protector) CountPolled() float64 {
	return float64(len(slices.DeleteFunc(p.filterPolled(p.pvsInDelay()), p.reader.OnOtherNode)))
}

// warnOfBacklog records a warning on each volume beyond the limit that has none yet, and on the pod.
func (p *Protector) warnOfBacklog(ctx context.Context, polled []*corev1.PersistentVolume) {
	if len(polled) <= deleteguard.MaxPolled {
		p.backlog.warnPodAt = time.Time{}
		return
	}

	event := provisioning.Event{
		Type:            corev1.EventTypeWarning,
		Reason:          wellknown.EventTooManyDelayedVolumes,
		FromProvisioner: true,
		Message:         "Too many delayed deletions: " + deleteguard.TooManyPolled(len(polled)),
	}

	// The volumes beyond the limit are those that were released last. Each node warns only about its own.
	slices.SortStableFunc(polled, func(a, b *corev1.PersistentVolume) int {
		return p.ReleasedAt(a).Compare(p.ReleasedAt(b))
	})
	surplus := slices.DeleteFunc(polled[deleteguard.MaxPolled:], p.reader.OnOtherNode)
	if len(surplus) > 0 && !time.Now().Before(p.backlog.warnPodAt) {
		p.backlog.warnPodAt = time.Now().Add(backlogRepeat)
		klog.FromContext(ctx).Error(nil, "Too many volumes are waiting for their delete delay",
			"volumes", len(polled), "advice", deleteguard.PolledAdvice)
		if pod := p.pod; pod != nil {
			p.events.Record(&corev1.Pod{
				Namespace: pod.Namespace,
				Name:      pod.Name,
				UID:       pod.UID,
			}, event)
		}
	}

	for _, pv := range surplus {
		// An old release gets no event, or each restart would cost a request for each volume that waits.
		if !p.states.get(pv.UID).backlogReported && p.correctedNow(pv).Sub(p.ReleasedAt(pv)) < eventTTL {
			p.states.update(pv.UID, pv.Name, func(s *state) { s.backlogReported = true })
			p.events.Record(pv, event)
			p.forgetIfDeleted(pv)
		}
	}
}
