package nodecleanup

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/types"
)

// The results of reads decide how long a state has lasted and when the next read is due.
func TestHistory(t *testing.T) {
	t.Parallel()
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	for name, tc := range map[string]struct {
		// looks is one letter a minute: w or W for one of two states, + for well, x for a failed look.
		looks string
		age   time.Duration // that the last look, one more w, returns
	}{
		"the first look":                        {"", 0},
		"the same finding grows old":            {"www", 3 * time.Minute},
		"another finding begins anew":           {"wwW", 0},
		"and grows old from there":              {"WWww", 2 * time.Minute},
		"well in between begins anew":           {"ww+", 0},
		"one failed look says nothing":          {"wxw", 3 * time.Minute},
		"nor do three in a row":                 {"wxxx", 4 * time.Minute},
		"four in a row begin anew":              {"wxxxx", 0},
		"each look that succeeds counts anew":   {"wxxxwxxx", 8 * time.Minute},
		"failures alone are no finding":         {"xx", 0},
		"after a finding that was forgotten":    {"wxxxxxxw", time.Minute},
		"failures after it was well are no age": {"w+xx", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h, now := &history{}, start
			one, other := gone, driverless
			for _, look := range tc.looks {
				switch look {
				case 'w':
					h.record(one, nil, now, time.Minute)
				case 'W':
					h.record(other, nil, now, time.Minute)
				case '+':
					h.record(serving, nil, now, time.Minute)
				case 'x':
					h.record(serving, errors.New("away"), now, time.Minute)
				}
				now = now.Add(time.Minute)
			}
			if got := h.record(one, nil, now, time.Minute); got != tc.age {
				t.Errorf("age %s, want %s", got, tc.age)
			}
			if now.Before(h.nextReadAt) {
				t.Error("not looked at in the next round")
			}
		})
	}
}

// The pause between reads of a healthy node grows to ten rounds, and ends when the node is not healthy.
func TestPauses(t *testing.T) {
	t.Parallel()
	h, now := &history{}, time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	var pauses []int
	for range 6 {
		h.record(serving, nil, now, time.Minute)
		pauses = append(pauses, int(h.nextReadAt.Sub(now)/time.Minute))
		now = h.nextReadAt
	}
	if diff := cmp.Diff([]int{2, 4, 8, 10, 10, 10}, pauses); diff != "" {
		t.Errorf("pauses (-want +got):\n%s", diff)
	}
	h.record(gone, nil, now, time.Minute)
	if now.Before(h.nextReadAt) {
		t.Error("what is wrong waits for its next look")
	}
	h.record(serving, nil, now, time.Minute)
	if got := h.nextReadAt.Sub(now); got != 2*time.Minute {
		t.Errorf("pause %s after something was wrong", got)
	}
}

// A candidate that a round does not see is removed.
func TestHistories(t *testing.T) {
	t.Parallel()
	all := histories{}
	for i, tc := range []struct{ see, known string }{
		{"a b", ""},
		{"a b", "a b"},
		{"b", "b"},
		{"a b", "b"},
		{"", ""},
		{"a b", ""},
	} {
		var known []string
		for name := range strings.FieldsSeq(tc.see) {
			if all.visit(candidate{uid: types.UID(name)}, time.Now()) != nil {
				known = append(known, name)
			}
		}
		all.endRound()
		if got := strings.Join(known, " "); got != tc.known {
			t.Errorf("round %d: %q were known, want %q", i, got, tc.known)
		}
	}
}
