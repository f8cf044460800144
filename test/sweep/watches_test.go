package sweep

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/util/fakeapi"
)

// stall is the time during which a fault keeps a watch from delivering.
type stall struct {
	// version is the last one that the process can know about.
	version int
	// listed, if set, is the older version at which an outdated list has left the cache.
	listed int
	thawed chan struct{}
	// expired means that the resource must be listed again after the thaw.
	expired bool
	// ended is when the watch caught up again.
	ended time.Time
}

// lasts includes the instant at which the watch catches up. The stall may be nil.
func (s *stall) lasts() bool {
	if s == nil {
		return false
	}
	return s.ended.IsZero() || s.ended.Equal(time.Now())
}

func (p *process) stall(resource string, thawed chan struct{}) {
	p.stalls[resource] = &stall{version: p.w.settledVersion(), listed: p.cachedVersion, thawed: thawed}
}

// A process is the fakeapi.View of its own lists and watches.
var _ fakeapi.View = (*process)(nil)

// Cached is called with the lock held.
func (p *process) Cached(resource string, current int) int {
	version := cmp.Or(p.cachedVersion, current)
	if version < p.w.lastWrites[resource] {
		p.w.noteEffect(oldListServed)
	}
	return version
}

func (p *process) Await(ctx context.Context, resource string) error {
	w := p.w
	w.mu.Lock()
	defer w.mu.Unlock()
	s := p.stalls[resource]
	if s == nil {
		return ctx.Err()
	}

	began := time.Now()
	w.unlocked(func() {
		select {
		case <-s.thawed:
		case <-ctx.Done():
		}
	})
	if time.Since(began) > 0 && w.lastWrites[resource] > s.version {
		w.noteEffect(changeWithheld)
	}

	if s.expired {
		s.expired = false
		w.noteEffect(watchExpired)
		return errors.New("too old resource version")
	}
	return ctx.Err()
}

func (p *process) Shown(resource string) {
	p.w.mu.Lock()
	defer p.w.mu.Unlock()
	if s := p.stalls[resource]; s != nil {
		select {
		case <-s.thawed:
			s.ended = cmp.Or(s.ended, time.Now())
		default:
		}
	}
}

// reading is a version of the API server at some time.
type reading struct {
	version int
	at      time.Time
}

// noteWrite is called during each write.
func (w *world) noteWrite(resource string) {
	w.lastWrites[resource] = w.api.Version()
	if w.beforeInstant.at.Before(time.Now()) {
		w.beforeInstant = reading{version: w.api.Version() - 1, at: time.Now()}
	}
}

// settledVersion leaves out the writes of this very instant, which may not have reached a cache yet.
func (w *world) settledVersion() int {
	if w.beforeInstant.at.Before(time.Now()) {
		return w.api.Version()
	}
	return w.beforeInstant.version
}

// watched returns the version up to which a watch could have told the process about a resource. It
// depends only on the fault, so a sidecar that doesn't watch has no excuse.
func (p *process) watched(resource string) int {
	if s := p.stalls[resource]; s.lasts() {
		return s.version
	}
	return p.w.settledVersion()
}

// cachedPVCs is like watched, but also allows for an outdated list. A new process makes up for that
// with PVs and attachments, but it can't afford to list the PVCs for each decision.
func (p *process) cachedPVCs() int {
	if s := p.stalls[string(pvcs)]; s.lasts() && s.listed > 0 {
		return s.listed
	}
	return p.watched(string(pvcs))
}

// justBefore is the greatest age of a read that excuses a call, apart from the time that the case's
// disturbance took.
const justBefore = 500 * time.Millisecond

// confirmed is like watched, for objects that must be read before a deletion. A process that hasn't
// just read such an object answers for every change, even if its watch is frozen.
func (p *process) confirmed(resource string) int {
	read := p.reads[resource]
	if time.Since(read.at) > justBefore+p.w.heldUp {
		return p.w.api.Version()
	}
	return max(read.version, p.watched(resource))
}

// knowledge has the versions up to which a process must know about each kind of object when it sends DeleteVolume.
type knowledge struct {
	pv, class, ownPVC                int
	otherPVs, otherPVCs, attachments int
}

func (p *process) knowledge() knowledge {
	return knowledge{
		pv:          p.confirmed(string(pvs)),
		class:       p.confirmed(string(classes)),
		ownPVC:      p.confirmed(string(pvcs)),
		otherPVs:    p.watched(string(pvs)),
		otherPVCs:   p.cachedPVCs(),
		attachments: p.watched(string(attachments)),
	}
}
