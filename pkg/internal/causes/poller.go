package causes

import (
	"context"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/source"
)

// oldAfter is the age from which a cause may be polled less often: it is probably a mistake that stays.
const oldAfter = time.Hour

// pace says how often causes are polled.
type pace struct {
	// pause is the time between two rounds.
	pause time.Duration
	// old is the shortest time between two polls of an old cause.
	old time.Duration
	// newest, if not zero, limits a round to that many causes: those that have last gained a claim.
	newest int
}

var (
	cachePace   = pace{pause: time.Second, old: 5 * time.Second}
	requestPace = pace{pause: 3 * time.Second, old: 30 * time.Second}
)

// key identifies a cause. Claims with equal keys wait for the same condition.
type key struct {
	source source.Reference
	// grantee is the namespace that needs a ReferenceGrant for the source.
	grantee string
	// These identify a topology requirement; class alone a VolumeAttributesClass.
	node, class, classVersion string
	// secret is expected to get other data than that with the digest.
	secret corev1.SecretReference
	digest secretDigest
}

// cause is a condition with the claims that wait for it.
type cause struct {
	ready         func(context.Context) bool
	claims        sets.Set[types.UID]
	since, polled time.Time
}

// poller checks its causes one after the other, in rounds. It has no timer while there are none.
type poller struct {
	pace  pace
	waits func(claim types.UID) bool
	wake  func(claim types.UID)
	// work is signalled when another round is needed.
	work chan struct{}

	mu      sync.Mutex
	causes  map[key]*cause
	byClaim map[types.UID]*cause
}

func newPoller(cfg Config, pace pace) *poller {
	return &poller{
		pace: pace, waits: cfg.Waits, wake: cfg.Wake, work: make(chan struct{}, 1),
		causes: map[key]*cause{}, byClaim: map[types.UID]*cause{},
	}
}

// await wakes the claim once, when ready returns true. That replaces what the claim has waited for.
func (p *poller) await(claim types.UID, k key, ready func(context.Context) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c := p.causes[k]
	if c == nil {
		c = &cause{ready: ready, claims: sets.New[types.UID](), since: time.Now()}
		p.causes[k] = c
	}
	if p.pace.newest > 0 && !c.claims.Has(claim) {
		c.since = time.Now()
	}

	p.forgetLocked(claim)
	c.claims.Insert(claim)
	p.byClaim[claim] = c
	p.requestRound()
}

// forget ends the wait of a claim. Its cause stays until the next round, and so keeps its age across a retry.
func (p *poller) forget(claim types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetLocked(claim)
}

func (p *poller) forgetLocked(claim types.UID) {
	if c := p.byClaim[claim]; c != nil {
		c.claims.Delete(claim)
		delete(p.byClaim, claim)
	}
}

func (p *poller) requestRound() {
	select {
	case p.work <- struct{}{}:
	default:
	}
}

func (p *poller) run(ctx context.Context) {
	for receive(ctx, p.work) && receive(ctx, time.After(p.pace.pause)) {
		for _, c := range p.beginRound(time.Now()) {
			if ctx.Err() == nil && c.ready(ctx) {
				for _, claim := range p.takeClaims(c) {
					p.wake(claim)
				}
			}
		}
	}
}

// receive waits for a value. It returns false if ctx ends first.
func receive[T any](ctx context.Context, values <-chan T) bool {
	select {
	case <-values:
		return true
	case <-ctx.Done():
		return false
	}
}

// beginRound drops what nobody waits for, and returns the causes that are due, the newest first.
func (p *poller) beginRound(now time.Time) []*cause {
	p.mu.Lock()
	defer p.mu.Unlock()
	var due []*cause
	for k, c := range p.causes {
		if now.Sub(c.since) > oldAfter && now.Sub(c.polled) < p.pace.old {
			continue
		}
		for claim := range c.claims {
			if !p.waits(claim) {
				p.forgetLocked(claim)
			}
		}
		if len(c.claims) == 0 {
			delete(p.causes, k)
			continue
		}
		c.polled = now
		due = append(due, c)
	}
	if len(p.causes) > 0 {
		p.requestRound()
	}
	slices.SortFunc(due, func(a, b *cause) int { return b.since.Compare(a.since) })
	if p.pace.newest > 0 {
		return due[:min(len(due), p.pace.newest)]
	}
	return due
}

// takeClaims ends the waits for a cause, and returns their claims.
func (p *poller) takeClaims(c *cause) []types.UID {
	p.mu.Lock()
	defer p.mu.Unlock()
	claims := c.claims.UnsortedList()
	for _, claim := range claims {
		p.forgetLocked(claim)
	}
	return claims
}
