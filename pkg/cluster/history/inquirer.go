package history

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"
	"k8s.io/klog/v2"

	"github.com/csi-sidecars/external-provisioner/pkg/base/backoff"
	"github.com/csi-sidecars/external-provisioner/pkg/process/loop"
)

const (
	// maxConcurrent limits the questions that the API server gets at once. Each takes a few seconds.
	maxConcurrent = 32
	// retryMax is the longest pause before a question is asked again.
	retryMax = 10 * time.Second
	// giveUpAfter ends the retries. By then, etcd has compacted the history too.
	giveUpAfter = 15 * time.Minute
	// maxSearches limits the failed searches in etcd, which an API server may be unable to serve. A
	// single error, which is likely right after its restart, must not leave a volume behind.
	maxSearches = 6
	// noticeAfter is how long a question may take before the caller is told why.
	noticeAfter = 5 * time.Second
)

var errNoAnswer = errors.New("the API server has not answered yet")

// Answer says whether a PersistentVolume has existed.
type Answer int

const (
	// Pending means that the question is still being asked.
	Pending Answer = iota
	// Existed means that the PersistentVolume has existed, so its operation had finished.
	Existed
	// Never means that no PersistentVolume has given the volume to the claim.
	Never
	// Lost means that nobody can tell.
	Lost
)

// Inquirer asks questions in the background, so that many old records don't keep the workers from the
// claims that are waiting for a volume. It is safe for concurrent use.
type Inquirer struct {
	existed func(context.Context, Question) (bool, error)
	turns   *semaphore.Weighted

	mu      sync.Mutex
	answers map[Question]Answer
}

// NewInquirer returns an Inquirer that asks existed, which is normally Reader.Existed.
func NewInquirer(existed func(context.Context, Question) (bool, error)) *Inquirer {
	return &Inquirer{existed: existed, turns: semaphore.NewWeighted(maxConcurrent), answers: map[Question]Answer{}}
}

// Ask doesn't block. Its first call begins to ask the question, until the controller behind ctx stops.
// Ask returns Pending until answered has been called, and then returns the answer once. If that takes
// long, delayed is called once with the cause.
func (i *Inquirer) Ask(ctx context.Context, q Question, answered func(), delayed func(cause error)) Answer {
	i.mu.Lock()
	defer i.mu.Unlock()
	answer, isAsked := i.answers[q]
	switch {
	case answer != Pending:
		delete(i.answers, q)
	case !isAsked:
		i.answers[q] = Pending
		go func() {
			ctx, cancel := loop.UntilStop(ctx)
			defer cancel()
			answer := i.inquire(ctx, q, delayed)
			if ctx.Err() != nil {
				return // The next process asks again.
			}
			i.mu.Lock()
			i.answers[q] = answer
			i.mu.Unlock()
			answered()
		}()
	}
	return answer
}

// inquire asks until there is an answer, or until it is too late for one.
func (i *Inquirer) inquire(ctx context.Context, q Question, delayed func(cause error)) Answer {
	ctx, cancel := context.WithTimeout(ctx, giveUpAfter)
	defer cancel()
	existed, err := i.askInTurn(ctx, q, delayed)
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return Pending
	case err != nil:
		klog.FromContext(ctx).Info("Cannot tell whether the PersistentVolume of a recorded operation has existed",
			"volume", q.PV, "reason", err.Error())
		return Lost
	case existed:
		return Existed
	}
	return Never
}

func (i *Inquirer) askInTurn(ctx context.Context, q Question, delayed func(cause error)) (existed bool, err error) {
	// A question that only waits for its turn gets no notice, or thousands of events could follow a crash.
	if err := i.turns.Acquire(ctx, 1); err != nil {
		return false, errNoAnswer
	}
	defer i.turns.Release(1)

	var mu sync.Mutex
	var lastErr error
	notice := time.AfterFunc(noticeAfter, func() {
		mu.Lock()
		defer mu.Unlock()
		delayed(cmp.Or(lastErr, errNoAnswer))
	})
	defer notice.Stop()

	for failures, failedSearches := 0, 0; ; failures++ {
		err = loop.Guard(ctx, "history", func() (err error) {
			existed, err = i.existed(ctx, q)
			return err
		})
		if errors.Is(err, errSearchFailed) {
			failedSearches++
		}
		if err == nil || errors.Is(err, ErrLost) || failedSearches == maxSearches {
			return existed, err
		}
		mu.Lock()
		lastErr = err
		mu.Unlock()

		select {
		case <-ctx.Done():
			return false, err
		case <-time.After(backoff.Delay(time.Second, retryMax, failures)):
		}
	}
}
