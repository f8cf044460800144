package operations

import (
	"testing"
	"time"
)

func TestIdleLeaderKeepsItsConnection(t *testing.T) {
	for name, tc := range map[string]struct {
		change func(*Config)
		want   int
	}{
		"a shared connection": {func(*Config) {}, 0},
		"its own":             {func(c *Config) { c.KeepsConnection = true }, 10},
		"nothing to record":   {func(c *Config) { c.KeepsConnection, c.ReadOnly = true, true }, 0},
	} {
		inBubble(t, name, func(t *testing.T, a *api) {
			start(t, a, "me", tc.change)
			pass(time.Second)
			a.counts()
			pass(10 * time.Minute)
			if got := a.counts(); got["list"] != tc.want || len(got) > 1 {
				t.Errorf("requests %v, want %d lists", got, tc.want)
			}
		})
	}
}
