package election

import (
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/csi-sidecars/external-provisioner/pkg/base/wellknown"
)

// ForeignHolderSince reports whether another program, such as external-provisioner after a
// rollback, may have held the leader Lease after t and before this process. Call it while leading.
func (l *Leader) ForeignHolderSince(t time.Time) bool {
	earlierHolders := l.predecessors()
	return earlierHolders.foreign || t.Before(earlierHolders.foreignUntil)
}

func (l *Leader) predecessors() predecessors {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.earlierHolders
}

// predecessors is what a leader knows about earlier holders of its lease.
type predecessors struct {
	// foreign reports whether the last holder may have been another program. Unlike foreignUntil,
	// it doesn't depend on any clock.
	foreign bool
	// foreignUntil is when this program last took over from another program, or zero if no such
	// takeover is known. The time is stored in the Lease for later leaders, because the leader that
	// took over may exit before it has acted on this information.
	foreignUntil time.Time
}

// predecessorsOf examines a Lease that is about to be acquired. lastHeld is the last version of the
// Lease in which this process saw a holder. Either may be nil.
func predecessorsOf(lease, lastHeld *coordinationv1.Lease, now time.Time) predecessors {
	if lastHolderIsForeign(lease, lastHeld) {
		return predecessors{foreign: true, foreignUntil: now}
	}
	return predecessors{foreignUntil: annotatedTime(lease, wellknown.AnnForeignUntil)}
}

func lastHolderIsForeign(lease, lastHeld *coordinationv1.Lease) bool {
	switch {
	case lease == nil: // The Lease was deleted, or has never existed.
		return lastHeld != nil && !isOurIdentity(holderOf(lastHeld))
	case holderOf(lease) != "":
		return !isOurIdentity(holderOf(lease))
	case releasedByUs(lease):
		return false
	case lastHeld != nil && sameTerm(lease, lastHeld): // The holder in lastHeld has released it.
		return !isOurIdentity(holderOf(lastHeld))
	default:
		// It is unknown who released the Lease, because versions of this program that don't set
		// AnnReleasedAt release it as client-go does. Assuming another program is safer for the data.
		return true
	}
}

// releasedByUs reports whether this program was the last to release the Lease. It compares
// AnnReleasedAt with renewTime, because other programs leave an old annotation in place.
func releasedByUs(lease *coordinationv1.Lease) bool {
	renewed := lease.Spec.RenewTime
	return renewed != nil && renewed.Truncate(time.Microsecond).Equal(annotatedTime(lease, wellknown.AnnReleasedAt))
}

// sameTerm reports whether nobody has acquired the lease between two of its versions.
func sameTerm(a, b *coordinationv1.Lease) bool {
	return a.UID == b.UID && ptr.Equal(a.Spec.LeaseTransitions, b.Spec.LeaseTransitions)
}

func annotateTime(lease *coordinationv1.Lease, key string, t time.Time) {
	metav1.SetMetaDataAnnotation(&lease.ObjectMeta, key, t.UTC().Format(metav1.RFC3339Micro))
}

// annotatedTime returns the time in the annotation, or zero if there is no Lease or no valid time.
func annotatedTime(lease *coordinationv1.Lease, key string) time.Time {
	if lease == nil {
		return time.Time{}
	}
	t, _ := time.Parse(metav1.RFC3339Micro, lease.Annotations[key])
	return t
}
