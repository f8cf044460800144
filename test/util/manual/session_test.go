package manual

import "testing"

func TestOutputsMatch(t *testing.T) {
	t.Parallel()
	const (
		printed = "pvc-00000000-0000-0000-0000-000000000000"
		first   = "pvc-11111111-1111-1111-1111-111111111111"
		second  = "pvc-22222222-2222-2222-2222-222222222222"
	)
	var outputs Outputs
	for _, tc := range []struct {
		page, got string
		want      bool
	}{
		{"", "", true},
		{"", "error: no such file", false},
		{"Stuck: 1 claim.\n…\n  Next  explain\n", "Stuck: 1 claim.\n\nDriver x\nNext explain", true},
		{"Stuck: 1 claim.\n…\n", "Stuck: 2 claims.\n", false},
		{"oldest a (3s), until 2026-12-29T16:15:14Z", "oldest a (1m2s), until 2027-01-01T00:00:00Z", true},
		{"1Gi   2s ago   no", "1Gi   2m5s ago   no", true},
		{"1Gi   2s ago   no", "1Gi   unknown   no", false},
		{"data Bound " + printed, "data Pending " + second, false},
		{"data Bound " + printed, "data Bound " + first, true},
		{"data Bound " + printed, "data Bound " + second, false},
		{printed + " patched", first + " patched", true},
	} {
		if got := outputs.Match(Step{Output: tc.page}, tc.got); got != tc.want {
			t.Errorf("%q for %q: got %t", tc.got, tc.page, got)
		}
	}
}
