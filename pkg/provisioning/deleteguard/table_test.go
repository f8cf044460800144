package deleteguard

import "testing"

// The zero Action is Delete, so a row without one would delete the volume that it means to hold.
func TestEveryGuardHasAnActionThatKeepsTheVolume(t *testing.T) {
	t.Parallel()
	for _, g := range guards {
		if g.action == Delete {
			t.Errorf("guard %s has no action", g.kind)
		}
	}
}
