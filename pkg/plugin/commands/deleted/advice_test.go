package deleted

import (
	"strings"
	"testing"
)

func TestWaitForADetachIsAnnounced(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		world change
		want  bool
	}{
		"attached":                            {all(heldByWeb, attached), true},
		"perhaps attached":                    {all(heldByWeb, attachmentsFail(forbidden("volumeattachments"))), true},
		"not attached":                        {heldByWeb, false},
		"only the interim volume is attached": {all(recreatedByWeb, attached), false},
	} {
		s := simulate(t, tc.world, neverReadyAgain)
		for _, command := range []string{"data", pasted + " --dry-run", pasted} {
			if _, output := s.undelete(command); strings.Contains(output, "Multi-Attach") != tc.want {
				t.Errorf("%s: want the announcement to be %t for %q:\n%s", name, tc.want, command, output)
			}
		}
	}
}
