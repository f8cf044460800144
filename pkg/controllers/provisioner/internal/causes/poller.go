package causes

import (
	"context"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/volume/source"
)

// oldAfter is how long claims can wait for a condition, such as a snapshot becoming ready, before
// it counts as old and may be polled less often. Such a long wait is probably due to a mistake that
// nobody is correcting.
const oldAfter = time.Hour

// schedule says how often a poller checks its causes, which are the conditions that claims wait for.
type schedule struct {
	// betweenRounds is the pause before each round of polls.
	betweenRounds time.Duration
	// betweenOldPolls is the shortest time between two polls of a cause that is older than oldAfter.
	betweenOldPolls time.Duration
	// maxPerRound limits the polls in a round, and zero means no limit. The causes that most
	// recently gained a claim are polled.
	maxPerRound int
}

var (
	// cacheSchedule is for polls that only look at informer caches.
	cacheSchedule = schedule{betweenRounds: time.Second, betweenOldPolls: 5 * time.Second}
	// requestSchedule is for polls that send requests to the API server.
	requestSchedule = schedule{betweenRounds: 3 * time.Second, betweenOldPolls: 30 * time.Second}
)

// causeKey identifies a cause. Claims with equal keys wait for the same condition. Each kind of
// cause sets only the fields that it needs.
type causeKey struct {
	// source is the data source that must become ready, or needs a ReferenceGrant.
	source source.Reference
	// grantee is the namespace that needs a ReferenceGrant for the source.
	grantee string

	// node is the selected node of a claim that waits for its topology requirement.
	node string
	// class is the StorageClass of that claim. If a claim waits for a VolumeAttributesClass, class
	// is the name of that object instead.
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
	isReady func(context.Context) bool
	claims  sets.Set[types.UID]
	// awaitedAt is when the first claim began to wait. If the schedule has a maxPerRound, it is
	// when the latest claim began to wait.
	awaitedAt time.Time
	// polledAt is when a round last considered the cause for a poll.
	polledAt time.Time
}

// poller checks its causes one after the other, in rounds, and wakes the claims of those that are
// ready. It runs no timer while it has no causes.
type poller struct {
	schedule schedule
	// isWaiting reports whether a claim is still worth polling for.
	isWaiting func(claimUID types.UID) bool
	// wake queues a claim for the provisioner.
	wake func(claimUID types.UID)
	// roundRequested holds a value when another round is needed.
	roundRequested chan struct{}

	// mu guards the two maps, and the claims and times of each cause.
	mu      sync.Mutex
	causes  map[causeKey]*cause
	byClaim map[types.UID]*cause
}

func newPoller(cfg Config, schedule schedule) *poller {
	return &poller{
		schedule:       schedule,
		isWaiting:      cfg.Waits,
		wake:           cfg.Wake,
		roundRequested: make(chan struct{}, 1),
		causes:         map[causeKey]*cause{},
		byClaim:        map[types.UID]*cause{},
	}
}

// await arranges for the claim to be woken once, when isReady returns true. It replaces any earlier
// wait of the claim in this poller. If the cause exists already, it keeps its own isReady.
func (p *poller) await(claimUID types.UID, key causeKey, isReady func(context.Context) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	awaited := p.causes[key]
	if awaited == nil {
		awaited = &cause{isReady: isReady, claims: sets.New[types.UID](), awaitedAt: time.Now()}
		p.causes[key] = awaited
	}
	if p.schedule.maxPerRound > 0 && !awaited.claims.Has(claimUID) {
		awaited.awaitedAt = time.Now()
	}

	p.forgetLocked(claimUID)
	awaited.claims.Insert(claimUID)
	p.byClaim[claimUID] = awaited
	p.requestRound()
}

// forget ends the wait of a claim. The cause stays until the next round, so that it keeps its age
// if the claim is retried and waits for it again.
func (p *poller) forget(claimUID types.UID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.forgetLocked(claimUID)
}

func (p *poller) forgetLocked(claimUID types.UID) {
	if awaited := p.byClaim[claimUID]; awaited != nil {
		awaited.claims.Delete(claimUID)
		delete(p.byClaim, claimUID)
	}
}

func (p *poller) requestRound() {
	select {
	case p.roundRequested <- struct{}{}:
	default:
		// A round has been requested already.
	}
}

// run polls until ctx ends. Before each round, it waits for a request, and then pauses.
func (p *poller) run(ctx context.Context) {
	for waitFor(ctx, p.roundRequested) && waitFor(ctx, time.After(p.schedule.betweenRounds)) {
		for _, awaited := range p.beginRound(time.Now()) {
			if ctx.Err() == nil && awaited.isReady(ctx) {
				for _, claimUID := range p.takeClaims(awaited) {
					p.wake(claimUID)
				}
			}
		}
	}
}

// waitFor waits for a value. It returns false if ctx ends first.
func waitFor[T any](ctx context.Context, values <-chan T) bool {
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
	for key, awaited := range p.causes {
		if now.Sub(awaited.awaitedAt) > oldAfter && now.Sub(awaited.polledAt) < p.schedule.betweenOldPolls {
			continue // The cause is old, and was polled recently enough.
		}

		for claimUID := range awaited.claims {
			if !p.isWaiting(claimUID) {
				p.forgetLocked(claimUID)
			}
		}
		if len(awaited.claims) == 0 {
			delete(p.causes, key)
			continue
		}
		awaited.polledAt = now
		toPoll = append(toPoll, awaited)
	}

	if len(p.causes) > 0 {
		p.requestRound()
	}

	slices.SortFunc(toPoll, func(a, b *cause) int { return b.awaitedAt.Compare(a.awaitedAt) })
	if p.schedule.maxPerRound > 0 {
		return toPoll[:min(len(toPoll), p.schedule.maxPerRound)]
	}
	return toPoll
}

// takeClaims ends the waits for a cause, and returns their claims.
func (p *poller) takeClaims(awaited *cause) []types.UID {
	p.mu.Lock()
	defer p.mu.Unlock()
	claims := awaited.claims.UnsortedList()
	for _, claimUID := range claims {
		p.forgetLocked(claimUID)
	}
	return claims
}
