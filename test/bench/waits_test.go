package main

import (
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
