package election

import (
	"context"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
)

// earlyRead is the result of ReadAhead. Without an error, a nil lease means that there is none.
type earlyRead struct {
	lease *coordinationv1.Lease
	err   error
	at    time.Time
}

// ReadAhead begins to read the lease, so that the first attempt of Run need only write it. It does not block and
// acquires nothing. It is optional, and may be called once before Run.
func (l *Leader) ReadAhead(ctx context.Context) {
	ahead := make(chan earlyRead, 1)
	l.ahead = ahead
	go func() {
		lease, err := l.client.get(ctx)
		ahead <- earlyRead{lease: lease, err: err, at: time.Now()}
	}()
}

// readToAcquire returns the lease for an attempt to acquire it, nil if there is none. The result of ReadAhead may be out
// of date. That is as safe as after any read: the write has its resource version, and fails if it has changed.
func (l *Leader) readToAcquire(ctx context.Context) (*coordinationv1.Lease, error) {
	if ahead := l.ahead; ahead != nil {
		l.ahead = nil
		read := <-ahead
		// An old result would most likely cost a conflict, and so a retry period. It must not replace what the watch has seen.
		recent := time.Since(read.at) < l.cfg.RetryPeriod
		if read.err == nil && recent && !l.standby.observer.get().contradicts(read.lease) {
			return read.lease, nil
		}
	}
	return l.client.get(ctx)
}

// contradicts reports whether another version of the lease, which may be nil, has been observed.
func (o observation) contradicts(lease *coordinationv1.Lease) bool {
	if lease == nil {
		return o.seen && o.version != ""
	}
	return o.seen && o.version != lease.ResourceVersion
}
