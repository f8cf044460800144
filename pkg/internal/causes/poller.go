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

// oldAfter is how long claims can wait for a condition before it counts as old, and may be polled
// less often. Such a long wait is probably due to a mistake that nobody is correcting.
const oldAfter = time.Hour

// pace says how often a poller checks its causes, which are the conditions that claims wait for.
type pace struct {
	// betweenRounds is the pause before each round of polls.
	betweenRounds time.Duration
	// betweenOldPolls is the shortest time between two polls of a cause that is older than oldAfter.
	betweenOldPolls time.Duration
	// maxPerRound, unless it is zero, limits a round to the causes that last gained a claim.
	maxPerRound int
}

var (
	// cachePace is for polls that only look at informer caches.
	cachePace = pace{betweenRounds: time.Second, betweenOldPolls: 5 * time.Second}
	// requestPace is for polls that send requests to the API server.
	requestPace = pace{betweenRounds: 3 * time.Second, betweenOldPolls: 30 * time.Second}
)

// key identifies a cause. Claims with equal keys wait for the same condition. Each kind of cause
// sets only the fields that it needs.
type key struct {
	// source is the data source that must become ready, or needs a ReferenceGrant.
	source source.Reference
	// grantee is the namespace that needs a ReferenceGrant for the source.
	grantee string
	// node is the selected node of a claim that waits for its topology requirement.
	node string
	// class is the StorageClass of such a claim or, on its own, an awaited VolumeAttributesClass.
	class string
	// classVersion is the resource version of that StorageClass.
	classVersion string
	// secret is a Secret that must be created or changed.
	secret corev1.SecretReference
	// digest identifies the data that the Secret had when the claim failed.
	digest secretDigest
}

// cause is a condition with the claims that wait for it.
type cause struct {
	ready  func(context.Context) bool
	claims sets.Set[types.UID]
	// awaitedAt is when the first claim began to wait or, if the pace has a maxPerRound, the latest one.
	awaitedAt time.Time
	// polledAt is when a round last considered the cause for a poll.
	polledAt time.Time
}

// poller checks its causes one after the other, in rounds, and wakes the claims of those that are
// ready. It runs no timer while it has no causes.
type poller struct {
	pace pace
	// waits reports whether a claim is still worth polling for.
	waits func(claim types.UID) bool
	// wake queues a claim for the provisioner.
	wake func(claim types.UID)
	// roundRequested holds a value when another round is needed.
	roundRequested chan struct{}

	mu      sync.Mutex
	causes  map[key]*cause
	byClaim map[types.UID]*cause
}

func newPoller(cfg Config, pace pace) *poller {
	return &poller{
		pace:           pace,
		waits:          cfg.Waits,
		wake:           cfg.Wake,
		roundRequested: make(chan struct{}, 1),
		causes:         map[key]*cause{},
		byClaim:        map[types.UID]*cause{},
	}
}

// await arranges for the claim to be woken once, when ready returns true. It replaces any earlier
// wait of the claim in this poller.
func (p *poller) await(claim types.UID, causeKey key, ready func(context.Context) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	awaited := p.causes[causeKey]
	if awaited == nil {
		awaited = &cause{ready: ready, claims: sets.New[types.UID](), awaitedAt: time.Now()}
		p.causes[causeKey] = awaited
	}
	if p.pace.maxPerRound > 0 && !awaited.claims.Has(claim) {
		awaited.awaitedAt = time.Now()
	}

	p.forgetLocked(claim)
	awaited.claims.Insert(claim)
	p.byClaim[claim] = awaited
	p.requestRound()
}

// forget ends the wait of a claim. The cause stays until the next round, so that it keeps its age
// if the claim is retried and waits for it again.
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
	case p.roundRequested <- struct{}{}:
	default:
		// A round has been requested already.
	}
}

func (p *poller) run(ctx context.Context) {
	for receive(ctx, p.roundRequested) && receive(ctx, time.After(p.pace.betweenRounds)) {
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

// beginRound returns the causes to poll in this round, the newest first. Along the way, it drops
// the claims that have stopped waiting, and the causes that have no claims left.
func (p *poller) beginRound(now time.Time) []*cause {
	p.mu.Lock()
	defer p.mu.Unlock()

	var toPoll []*cause
	for causeKey, awaited := range p.causes {
		if now.Sub(awaited.awaitedAt) > oldAfter && now.Sub(awaited.polledAt) < p.pace.betweenOldPolls {
			continue
		}
		for claim := range awaited.claims {
			if !p.waits(claim) {
				p.forgetLocked(claim)
			}
		}
		if len(awaited.claims) == 0 {
			delete(p.causes, causeKey)
			continue
		}
		awaited.polledAt = now
		toPoll = append(toPoll, awaited)
	}

	if len(p.causes) > 0 {
		p.requestRound()
	}

	slices.SortFunc(toPoll, func(a, b *cause) int { return b.awaitedAt.Compare(a.awaitedAt) })
	if p.pace.maxPerRound > 0 {
		return toPoll[:min(len(toPoll), p.pace.maxPerRound)]
	}
	return toPoll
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
