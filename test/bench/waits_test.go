package main

import (
	"slices"
	"strings"
	"testing"
)

func TestScales(t *testing.T) {
	t.Parallel()
	var b bench
	if err := b.setScales("1,0.1"); err != nil || !slices.Equal(b.scales, []float64{0.1, 1}) {
		t.Errorf("scales %v, %v, want 0.1 and 1", b.scales, err)
	}
	for _, wrong := range []string{"", "0", "-1", "x", "NaN"} {
		if err := b.setScales(wrong); err == nil {
			t.Errorf("%q is taken", wrong)
		}
	}
}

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
