package election

import (
	"testing"
	"testing/synctest"
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	"k8s.io/utils/ptr"
)

// leaseStep is something that happens to the lease.
type leaseStep func(*testing.T, *leaseServer)

func ourHolder() string { return Holder{pod: "pod", random: randomHex()}.Identity() }

// heldBy and releasedPlainly write the lease as client-go does, and as releases of ours without annotations do.
func heldBy(holder string) leaseStep {
	return func(_ *testing.T, s *leaseServer) {
		s.take(holder, 15)
		s.edit(countTransition)
	}
}

func releasedPlainly(_ *testing.T, s *leaseServer) { s.take("", 1) }

func countTransition(l *coordinationv1.Lease) {
	l.Spec.LeaseTransitions = new(ptr.Deref(l.Spec.LeaseTransitions, 0) + 1)
}

// ourTerm lets a Leader acquire and release the lease.
func ourTerm(t *testing.T, s *leaseServer) {
	t.Helper()
	c := newContender(t, s, ourHolder()).start(t)
	within(t, time.Minute, "the predecessor leads", c.leads)
	if _, err := c.end(t); err != nil {
		t.Fatal(err)
	}
}

func TestForeignHolderSince(t *testing.T) {
	t.Parallel()
	ours, original := heldBy(ourHolder()), heldBy("csi-controller-0")
	locked := heldBy(Holder{pod: "pod", lock: digest("lock"), random: randomHex()}.Identity())
	deleted := func(_ *testing.T, s *leaseServer) { s.remove() }
	missedTerm := func(_ *testing.T, s *leaseServer) {
		s.edit(func(l *coordinationv1.Lease) {
			countTransition(l)
			l.Spec.HolderIdentity = new("")
		})
	}
	type steps []leaseStep
	for name, tc := range map[string]struct {
		before, watched steps // before the new process starts, and while it stands by
		last, earlier   bool  // whether the last holder counts as foreign, or one before it
	}{
		"no lease":                                 {},
		"ours was killed":                          {before: steps{ours}},
		"ours with a process lock was killed":      {before: steps{locked}},
		"ours released it":                         {before: steps{ourTerm}},
		"an earlier release is seen to release it": {before: steps{ours}, watched: steps{releasedPlainly}},
		"nobody saw who released it":               {before: steps{ours, releasedPlainly}, last: true},
		"a term was missed":                        {before: steps{ours}, watched: steps{missedTerm}, last: true},
		"the original was killed":                  {before: steps{ourTerm, original}, last: true},
		"the original released it":                 {before: steps{ourTerm, original, releasedPlainly}, last: true},
		"the original is seen to release it":       {before: steps{original}, watched: steps{releasedPlainly}, last: true},
		"the lease of the original is deleted":     {before: steps{original}, watched: steps{deleted}, last: true},
		"a holder with a UUID":                     {before: steps{heldBy("pod_0b9c7d2e-6f41-4a58-9d3b-7e1f2a4c5d60")}, last: true},
		"ours led shortly after the original":      {before: steps{original, ourTerm}, earlier: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, begin := newLeaseServer(), time.Now()
				play := func(all steps) {
					for _, step := range all {
						time.Sleep(time.Second)
						step(t, s)
					}
				}
				play(tc.before)
				c := newContender(t, s, ourHolder()).start(t)
				play(tc.watched)
				within(t, time.Minute, "the new process leads", c.leads)
				time.Sleep(time.Minute) // renewals change nothing
				if got := c.ForeignHolderSince(begin); got != (tc.last || tc.earlier) {
					t.Errorf("since the beginning: %v", got)
				}
				if got := c.ForeignHolderSince(time.Now()); got != tc.last {
					t.Errorf("since a later time: %v", got)
				}
				c.stop(t)
			})
		})
	}
}
