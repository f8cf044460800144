package deploy_test

import (
	"strings"
	"testing"
)

// These steps can erase data, so the warning must be in the section that has the step.
func TestManualWarnsBesideItsSteps(t *testing.T) {
	t.Parallel()
	_, all := pages(t)
	for _, tc := range []struct{ page, step, warning string }{
		{"docs/delete-delay.md", "delete-delay=72h", "If it is shorter than the earlier delay"},
		{"docs/delete-delay.md", "delete-delay=72h", "Recreating the class drops the delay"},
		{"docs/delete-delay.md", "delete-delay=72h", "overrides any delay on their PVs"},
		{"docs/delete-delay.md", "Keep one volume longer", "| Keep one volume longer | Set its reclaim policy to `Retain`"},
		{"docs/crash-safety.md", "operations forget LEASE", "Leases are reused"},
	} {
		before, after, found := strings.Cut(all[tc.page], tc.step)
		rest, _, _ := strings.Cut(after, "\n#")
		section := before[strings.LastIndex(before, "\n#")+1:] + tc.step + rest
		if !found || !strings.Contains(section, tc.warning) {
			t.Errorf("%s doesn't say %q beside %q", tc.page, tc.warning, tc.step)
		}
	}
}
