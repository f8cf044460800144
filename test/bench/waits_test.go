package main

import (
	"io"
	"strings"
	"testing"
)

func TestSelection(t *testing.T) {
	t.Parallel()
	var s selection
	if err := s.Set("all"); err != nil || len(s) != len(scenarios) {
		t.Errorf("all selects %s, %v", &s, err)
	}
	if err := s.Set("hung,single"); err != nil || s.String() != "hung,single" {
		t.Errorf("hung,single selects %s, %v", &s, err)
	}
	if err := s.Set("hang"); err == nil || !strings.Contains(err.Error(), "hung") {
		t.Errorf("error %v, want one with the valid names", err)
	}
}

func TestWaitsAreMediansOfEachProgram(t *testing.T) {
	t.Parallel()
	b := bench{binary: "new", against: "old", rounds: 3, log: io.Discard}
	values := map[string][]float64{"new": {9, 1, 2}, "old": {30, 70, 10}}
	rows, err := b.playInTurn(scenario{name: "burst", size: 5}, func(binary string) ([]figure, error) {
		value := values[binary][0]
		values[binary] = values[binary][1:]
		return []figure{{"wait", value}}, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	printWaits(&out, rows)
	if got := strings.Join(strings.Fields(out.String()), " "); !strings.HasSuffix(got, "burst 5 wait 2.000 30.000") {
		t.Errorf("printed %q, want the medians 2 and 30", got)
	}
}
