package election

import (
	"strings"
	"testing"

	"k8s.io/klog/v2"
	"k8s.io/klog/v2/ktesting"
)

func TestReleaseIsLoggedOnlyByTheHolder(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change     leaseStep
		released   bool
		wantHolder string
	}{
		"it holds the Lease":       {change: heldBy("a"), released: true},
		"another process holds it": {change: heldBy("b"), wantHolder: "b"},
		"the Lease is deleted":     {change: func(_ *testing.T, s *leaseServer) { s.remove() }},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newLeaseServer()
			s.take("a", 15)
			tc.change(t, s)

			logger := ktesting.NewLogger(t, ktesting.NewConfig(ktesting.BufferLogs(true)))
			newContender(t, s, "a").release(klog.NewContext(t.Context(), logger))
			log := logger.GetSink().(ktesting.Underlier).GetBuffer().String()
			if strings.Contains(log, "Released the leader lease") != tc.released || s.holder() != tc.wantHolder {
				t.Errorf("the holder is %q, and the log says: %s", s.holder(), log)
			}
		})
	}
}
