package provisioner

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/cluster/apierr"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// probeInterval is the time between two probes, and also how long a sign of life counts.
	probeInterval = time.Second
	// probeTimeout is longer than API Priority and Fairness keeps a request in its queue.
	probeTimeout = 30 * time.Second
	// silenceWarning is how long a claim waits without a Warning if the probes get no response at all.
	silenceWarning = 5 * time.Second
	// saveDoubt is how long probes don't count after a PersistentVolume has got a 500, because reads
	// still work when etcd is full. A leader that can't write exits in that time, unless its lease is
	// unusually long. The doubt must end, because a webhook may fail only some PersistentVolumes.
	saveDoubt = 30 * time.Second
)

var (
	errNoResponse = errors.New("list PersistentVolumes: no response")
	// errSavesFail doesn't quote the API server, because its error is about the volume of another claim.
	errSavesFail = errors.New("another PersistentVolume could not be saved because of an internal error " +
		"of the API server, as when etcd is full or a webhook is down")
)

// apiProbe finds out whether the API server still serves this process when an operation can't be
// recorded. If only Leases fail, the driver is called anyway. But if the PersistentVolume can't be
// saved either, only this process would know of the volume, and it may be about to lose its leader
// lease. All claims share one apiProbe, which is safe for concurrent use.
type apiProbe struct {
	// send sends one probe.
	send func(context.Context) error
	// wanted asks run for another probe.
	wanted chan struct{}

	mu sync.Mutex
	// aliveAt is the time of the last sign of life.
	aliveAt time.Time
	// alive is closed at the next sign of life. It is nil unless a claim has waited since the last one.
	alive chan struct{}
	// err is the last failure of a probe since the last sign of life.
	err error
	// savesFailSince is the time of the first 500 to a PersistentVolume since one was saved, or zero.
	savesFailSince time.Time
}

func newAPIProbe(send func(context.Context) error) *apiProbe {
	return &apiProbe{send: send, wanted: make(chan struct{}, 1)}
}

// run sends the probes that await asks for, until ctx ends. A probe doesn't wait for the previous
// one, because a request that an outage has swallowed would otherwise delay the recovery.
func (a *apiProbe) run(ctx context.Context) {
	var probes sync.WaitGroup
	defer probes.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-a.wanted:
		}
		if a.isAwaited() { // Otherwise, a sign of life has come since the request.
			probes.Go(func() { a.probe(ctx) })
			select {
			case <-ctx.Done():
			case <-time.After(probeInterval):
			}
		}
	}
}

func (a *apiProbe) isAwaited() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.alive != nil
}

func (a *apiProbe) probe(ctx context.Context) {
	requestCtx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	sentAt := time.Now()
	err := loop.Guard(ctx, "probe", func() error { return a.send(requestCtx) })

	a.mu.Lock()
	defer a.mu.Unlock()
	switch err := a.judge(err); {
	case err == nil:
		if a.err != nil {
			klog.FromContext(ctx).Info("The API server answers again")
		}
		a.noteAlive()
	case ctx.Err() == nil && !sentAt.Before(a.aliveAt):
		if a.err == nil {
			klog.FromContext(ctx).Error(err, "New volumes wait until the API server answers, because they cannot be recorded")
		}
		a.err = err
	}
}

// judge returns nil if the result of a probe is a sign of life, and otherwise the reason why it isn't.
// The caller must hold mu.
func (a *apiProbe) judge(err error) error {
	switch {
	case err != nil && !apierr.Busy(err):
		// A busy server is alive, or API Priority and Fairness could leave all claims Pending.
		return fmt.Errorf("list PersistentVolumes: %w", err)
	case time.Since(a.savesFailSince) < saveDoubt:
		return errSavesFail
	}
	return nil
}

// noteSaveError takes the error of a request to create a PersistentVolume.
func (a *apiProbe) noteSaveError(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if apierrors.IsInternalError(err) && a.savesFailSince.IsZero() {
		a.savesFailSince = time.Now()
	}
}

// noteSaved takes a saved PersistentVolume as a sign of life. If its operation was recorded and no
// claim is waiting, it doesn't count. The sign would then predate the failure of the Leases, and let
// a whole burst through in the second after the sidecar has lost its permissions.
func (a *apiProbe) noteSaved(wasRecorded bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.savesFailSince = time.Time{}
	if !wasRecorded || a.alive != nil {
		a.noteAlive()
	}
}

// noteAlive wakes the claims that wait. The caller must hold mu.
func (a *apiProbe) noteAlive() {
	a.aliveAt = time.Now()
	a.err = nil
	if a.alive != nil {
		close(a.alive)
		a.alive = nil
	}
}

// nextSign returns a channel that is closed at the next sign of life, or nil if the last one still counts.
func (a *apiProbe) nextSign() <-chan struct{} {
	a.mu.Lock()
	defer a.mu.Unlock()
	if time.Since(a.aliveAt) < probeInterval {
		return nil
	}
	if a.alive == nil {
		a.alive = make(chan struct{})
	}
	return a.alive
}

// await returns when there is a sign of life from the last second, or when ctx ends. If it has to wait
// for more than a second, it calls warn once with the cause. since is when the claim began to wait.
func (a *apiProbe) await(ctx context.Context, since time.Time, warn func(error)) {
	alive := a.nextSign()
	for hasWarned := false; alive != nil; {
		select {
		case a.wanted <- struct{}{}:
		default: // Another claim has asked already.
		}
		select {
		case <-alive:
			return
		case <-ctx.Done():
			return
		case <-time.After(probeInterval):
		}
		if err := a.cause(time.Since(since)); err != nil && !hasWarned {
			hasWarned = true
			warn(err)
		}
	}
}

// cause returns why a claim is still waiting after that time, or nil if it is too early to tell.
func (a *apiProbe) cause(waited time.Duration) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err == nil && waited >= silenceWarning && a.alive != nil {
		return errNoResponse
	}
	return a.err
}
