package operations

import (
	"context"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/wellknown"
)

// unreadableInterval is how often the Leases are searched while one of them has an operation that cannot be replayed.
const unreadableInterval = 5 * time.Minute

// discovery is the state of the searches for Leases of other processes. Store.mu guards it.
type discovery struct {
	cfg     *Config
	tracker *tracker // gets the slots and the recovered operations

	running    bool                 // a search is in flight
	done       bool                 // a search has succeeded
	at         time.Time            // when the next search is due; zero means now before the first success, then never
	failures   int                  // failed searches in a row
	err        error                // of the last search
	seen       map[string]seen      // by name, the Leases that this process does not hold
	unreadable map[types.UID]string // the errors of the Leases in state leaseUnreadable
}

// seen is a version of a Lease, and when this process first read it.
type seen struct {
	version string
	since   time.Time
}

// next returns when the search after one that ended now is due; zero means never. denied is set if a right is missing.
func (d *discovery) next(now time.Time, denied bool) time.Time {
	switch {
	case denied:
		return now.Add(recheckInterval)
	case d.err != nil:
		return now.Add(retryDelay(d.failures - 1))
	// A node has only one instance: if another one holds a Lease, it is stopping or was killed.
	case !d.cfg.Exclusive && (d.cfg.Node == "" || d.tracker.slots.contain(func(s *slot) bool { return s.heldByOther })):
		return now.Add(leaseDuration)
	case len(d.unreadable) > 0:
		return now.Add(unreadableInterval)
	}
	return time.Time{}
}

// update updates the slots from the Leases that a search found, except the slots that this process uses.
func (d *discovery) update(ctx context.Context, leases map[int]*coordinationv1.Lease, now time.Time) {
	for number, slot := range d.tracker.slots {
		if slot.heldByOther && leases[number] == nil {
			delete(d.tracker.slots, number)
		}
	}
	lastSeen, lastUnreadable := d.seen, d.unreadable
	d.seen, d.unreadable = map[string]seen{}, map[types.UID]string{}
	for number, lease := range leases {
		if slot := d.tracker.slots[number]; slot != nil && !slot.heldByOther {
			continue
		}
		version := seen{version: lease.ResourceVersion, since: now}
		if last := lastSeen[lease.Name]; last.version == version.version {
			version = last
		}
		d.seen[lease.Name] = version
		d.addSlot(ctx, number, lease, version.since, lastUnreadable[lease.UID])
	}
	d.done, d.err, d.failures = true, nil, 0
}

// addSlot adds a slot for a Lease that was found. reported is the error that was reported for it, empty for none.
func (d *discovery) addSlot(ctx context.Context, number int, lease *coordinationv1.Lease, since time.Time, reported string) {
	logger := klog.FromContext(ctx)
	added := &slot{number: number, lease: lease}
	d.tracker.slots[number] = added
	state, op, err := d.cfg.classify(lease, time.Now(), since)
	switch state {
	case leaseFree:
	case leaseHeld, leaseForeign:
		added.heldByOther = true
	case leaseUnreadable:
		added.heldByOther = true
		d.unreadable[lease.UID] = err.Error()
		if reported != err.Error() {
			logger.Error(err, "Cannot replay the operation of an earlier process", "lease", klog.KObj(lease))
			d.tracker.callbacks = append(d.tracker.callbacks, func() { d.cfg.Listener.Reported(lease, err) })
		}
	case leaseForgotten:
		logger.Info("An administrator ended the operation", "lease", klog.KObj(lease), "operation", lease.Annotations[wellknown.AnnOperation])
		added.clearNow = true
	case leaseAbandoned:
		logger.Info("Taking over an operation", "lease", klog.KObj(lease), "driver", op.Driver,
			"PVC", klog.KRef(op.Claim.Namespace, op.Claim.Name), "volume", op.VolumeName, "holder", holderOf(lease))
		added.begin(&op, lease.Annotations[wellknown.AnnOperation])
		added.recovered = true
		d.tracker.addRecovered(added)
	}
}
