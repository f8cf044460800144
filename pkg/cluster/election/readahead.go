package election

import (
	"context"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
)

// earlyRead is the result of ReadAhead. If both lease and err are nil, the Lease doesn't exist.
type earlyRead struct {
	lease *coordinationv1.Lease
	err   error
	at    time.Time
}

// ReadAhead starts to read the leader Lease, so that Run's first attempt to acquire it only has to
// write it. It doesn't block, and acquires nothing. It may be called once before Run, or not at all.
func (l *Leader) ReadAhead(ctx context.Context) {
	results := make(chan earlyRead, 1)
	l.readAheadResult = results
	go func() {
		lease, err := l.client.get(ctx)
		results <- earlyRead{lease: lease, err: err, at: time.Now()}
	}()
}

// readToAcquire returns the Lease for an attempt to acquire it, or nil if it doesn't exist. The
// result of ReadAhead may be out of date, but that is as safe as any other read. The write carries
// the resource version, and fails if the Lease has changed.
func (l *Leader) readToAcquire(ctx context.Context) (*coordinationv1.Lease, error) {
	if results := l.readAheadResult; results != nil {
		l.readAheadResult = nil
		read := <-results

		// Use the result only if it is recent, because a conflict would cost a retry period. Also
		// discard it if the watch has seen another version, which the result must not replace.
		recent := time.Since(read.at) < l.cfg.RetryPeriod
		if read.err == nil && recent && !l.standby.observer.get().contradicts(read.lease) {
			return read.lease, nil
		}
	}
	return l.client.get(ctx)
}

// contradicts reports whether the observed version differs from lease, which may be nil.
func (o observation) contradicts(lease *coordinationv1.Lease) bool {
	if lease == nil {
		return o.seen && o.version != ""
	}
	return o.seen && o.version != lease.ResourceVersion
}
