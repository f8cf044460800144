package election

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestReadAhead(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		pause time.Duration // between ReadAhead and Run
		want  []string
	}{
		"the first attempt only writes": {time.Second, []string{"get", "create a"}},
		"an old result is read again":   {time.Minute, []string{"get", "get", "create a"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withServer(t, func(t *testing.T, s *leaseServer) {
				requests := func() []string {
					s.mu.Lock()
					defer s.mu.Unlock()
					return slices.DeleteFunc(slices.Clone(s.requests), func(r string) bool { return r == "watch" })
				}
				a := newContender(t, s, "a")
				a.ReadAhead(t.Context())
				time.Sleep(tc.pause)
				if got := requests(); !slices.Equal(got, []string{"get"}) {
					t.Errorf("requests before Run: %q", got)
				}
				defer a.start(t).stop(t)
				within(t, time.Second, "a leads", a.leads)
				if got := requests(); !slices.Equal(got, tc.want) {
					t.Errorf("requests %q, want %q", got, tc.want)
				}
			})
		})
	}
}

func TestLeaseIsAcquiredAfterItWasReadAhead(t *testing.T) {
	t.Parallel()
	withServer(t, func(t *testing.T, s *leaseServer) {
		b := newContender(t, s, "b")
		b.ReadAhead(t.Context())
		synctest.Wait()
		a := startLeader(t, s)
		defer b.start(t).stop(t)
		time.Sleep(time.Minute)
		if b.leads() || !a.leads() {
			t.Errorf("a leads: %v, b leads: %v", a.leads(), b.leads())
		}
		a.stop(t)
		within(t, time.Second, "b leads", b.leads)
	})
}
