package main

import (
	"strings"
	"testing"
)

func TestEachEventHasAMeaning(t *testing.T) {
	t.Parallel()
	events := []event{{"Failed", "Warning", "No disk: …"}, {"Failed", "Warning", "…"}, {"Failed", "Warning", "No disk, so wait. Or not"}}
	got, err := eventRows(events, map[string]string{"Failed Warning": "It failed."})
	if want := "| `Failed` | Warning | It failed. | No disk<br>… |\n"; got != want || err != nil {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	for name, meaningOf := range map[string]map[string]string{
		"an event without a meaning": {"Failed Normal": "Another type."},
		"a meaning without an event": {"Failed Warning": "It failed.", "Gone Normal": "It is gone."},
	} {
		if _, err := eventRows(events, meaningOf); err == nil || !strings.Contains(err.Error(), "hack/refdoc/events.go") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

// The plugin would blame another component for a Warning that is missing from its table.
func TestEachWarningOfTheSidecarIsInTheTable(t *testing.T) {
	t.Parallel()
	if _, err := eventsPage("../.."); err != nil {
		t.Error(err)
	}
}
