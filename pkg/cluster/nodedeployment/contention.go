package nodedeployment

import (
	"errors"
	"maps"
	"sync"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/cache"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
)

// refusalMemory is how long a node remembers that it gave a claim back because it couldn't create the
// volume. The time counts from the node's last wait for the claim. Forget must not erase a refusal,
// because Forget is also called while another node has the claim, and that node may give it back too.
const refusalMemory = time.Hour

// repeatWarningAfter is how often to warn that a claim does not fit. Events last an hour by default.
const repeatWarningAfter = 20 * time.Minute

// ContentionConfig describes a Contention.
type ContentionConfig struct {
	// Base is the longest first wait (--node-deployment-base-delay). Zero means no wait.
	Base time.Duration
	// Max is the longest wait (--node-deployment-max-delay).
	Max time.Duration
	// Random returns a number in [0,1). It is not called concurrently. Required.
	Random func() float64
}

// Contention schedules when this node may try to become the owner of a claim, by writing itself as
// the selected node. The first wait follows the order of the nodes, if that is known, so that
// usually only one node tries. Each further wait is twice as long, minus a random part, so that few
// nodes try at the same time. It is safe for concurrent use.
type Contention struct {
	cfg ContentionConfig

	// mu guards the three maps.
	mu       sync.Mutex
	attempts map[types.UID]attempt
	refusals map[types.UID]refusal
	// searches has what this node knows about the data source of each claim.
	searches map[types.UID]search
	// takenBySource maps the UID of a claim with a data source to a bool, once the claim has had a
	// selected node. The value is true if the last selected node was the node that has the source.
	takenBySource *cache.Expiring
}

// refusal records that this node gave a claim back, by removing itself as the selected node.
type refusal struct {
	count int
	// margin is how much longer than all other nodes this one waits.
	margin time.Duration
	// notBefore is the end of the backoff.
	notBefore time.Time
	expires   time.Time
}

// attempt is the next try to become the owner of a claim.
type attempt struct {
	tries int
	// startAt is when this node may try.
	startAt time.Time
	// warnAt is the earliest time of the next warning that the claim does not fit.
	warnAt time.Time
}

// NewContention returns a Contention without claims.
func NewContention(cfg ContentionConfig) (*Contention, error) {
	if cfg.Random == nil {
		return nil, errors.New("contention: no Random")
	}
	if cfg.Base < 0 || cfg.Max < 0 {
		return nil, errors.New("contention: Base and Max must not be below zero")
	}
	return &Contention{
		cfg:           cfg,
		attempts:      map[types.UID]attempt{},
		refusals:      map[types.UID]refusal{},
		searches:      map[types.UID]search{},
		takenBySource: cache.NewExpiring(),
	}, nil
}

// Wait returns how long to wait before this node may try to become the owner of the claim, and
// begins to track a claim that is new. The first wait follows the order, or is random if the order
// is unknown. A node that gave the claim back goes last.
func (c *Contention) Wait(uid types.UID, now time.Time, order Order) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	next, isTracked := c.attempts[uid]
	if !isTracked {
		switch lastRefusal, refused := c.refusals[uid]; {
		case refused:
			next.startAt = now.Add(c.waitAfterRefusal(lastRefusal, now))
			lastRefusal.expires = next.startAt.Add(refusalMemory)
			c.refusals[uid] = lastRefusal
		case order.Of > 0: // The order of the nodes is known.
			next.startAt = now.Add(order.firstWait(c.cfg.Base, c.cfg.Max))
		default:
			next = c.newAttempt(0, now)
		}
		next.warnAt = c.endOfFirstRound(uid, now)
		c.attempts[uid] = next
	}
	return max(0, next.startAt.Sub(now))
}

// endOfFirstRound returns when every node will have had its turn, if this one begins to contend now.
func (c *Contention) endOfFirstRound(uid types.UID, now time.Time) time.Time {
	round := min(c.cfg.Base, c.cfg.Max)
	if c.searches[uid].isSourceHere() {
		round += SourcePriority // The data source is on this node, so the others begin that much later.
	}
	return now.Add(round)
}

// takeWarning reports whether it is time to warn that the claim does not fit, and if so schedules
// the next warning. The first try never warns, because another node may have room.
func (c *Contention) takeWarning(uid types.UID, now time.Time) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	current := c.attempts[uid]
	if current.tries == 0 || now.Before(current.warnAt) {
		return false
	}
	current.warnAt = now.Add(repeatWarningAfter)
	c.attempts[uid] = current
	return true
}

// waitAfterRefusal returns the first wait of a node that gave the claim back. The wait is longer than
// that of any node that didn't. It has a random part, so that all nodes get a turn if all gave the
// claim back.
func (c *Contention) waitAfterRefusal(r refusal, now time.Time) time.Duration {
	afterOthers := min(c.cfg.Base, c.cfg.Max) + r.margin
	return max(afterOthers, r.notBefore.Sub(now)) + time.Duration(c.cfg.Random()*float64(afterOthers/2))
}

// gaveBack makes this node go last for the claim, with a backoff that doubles from start to limit.
func (c *Contention) gaveBack(uid types.UID, now time.Time, start, limit time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	count := c.refusals[uid].count
	maps.DeleteFunc(c.refusals, func(_ types.UID, r refusal) bool { return now.After(r.expires) })

	notBefore := now.Add(delay(start, limit, count, 0)) // The backoff has no random part.
	c.refusals[uid] = refusal{count: count + 1, margin: start, notBefore: notBefore, expires: notBefore.Add(refusalMemory)}
	delete(c.attempts, uid)
}

// Has reports whether this node contends for the claim.
func (c *Contention) Has(uid types.UID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.attempts[uid]
	return ok
}

// Backoff returns the wait after a try that failed.
func (c *Contention) Backoff(uid types.UID, now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	tries := 0
	if last, ok := c.attempts[uid]; ok {
		tries = last.tries + 1
	}
	next := c.newAttempt(tries, now)
	next.warnAt = c.attempts[uid].warnAt
	c.attempts[uid] = next
	return max(0, next.startAt.Sub(now))
}

// Forget ends the wait for a claim that has an owner or is gone.
func (c *Contention) Forget(uid types.UID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.attempts, uid)
	delete(c.searches, uid)
}

func (c *Contention) newAttempt(tries int, now time.Time) attempt {
	return attempt{tries: tries, startAt: now.Add(delay(c.cfg.Base, c.cfg.Max, tries, c.cfg.Random()))}
}

// delay returns base, doubled for each try and capped at limit, minus the fraction random of base.
func delay(base, limit time.Duration, tries int, random float64) time.Duration {
	return max(0, backoff.Delay(base, limit, tries)-time.Duration(random*float64(base)))
}
