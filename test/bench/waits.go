package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// selection is the value of -waits: comma-separated names of scenarios, or "all".
type selection []scenario

// String implements flag.Value.
func (s *selection) String() string {
	var names []string
	for _, sc := range *s {
		names = append(names, sc.name)
	}
	return strings.Join(names, ",")
}

// help returns a line for each scenario, with its size in claims or volumes.
func (s *selection) help() string {
	var lines strings.Builder
	for _, sc := range *s {
		fmt.Fprintf(&lines, "\n  %s (%d): %s", sc.name, sc.size, sc.situation)
	}
	return lines.String()
}

// Set implements flag.Value.
func (s *selection) Set(text string) error {
	if text == "all" {
		*s = scenarios
		return nil
	}
	*s = nil
	for name := range strings.SplitSeq(text, ",") {
		i := slices.IndexFunc(scenarios, func(sc scenario) bool { return sc.name == name })
		if i < 0 {
			return fmt.Errorf("%q is not one of %s", name, &scenarios)
		}
		*s = append(*s, scenarios[i])
	}
	return nil
}

// playScenario plays a scenario with each program.
func (b *bench) playScenario(ctx context.Context, sc scenario) ([]row, error) {
	if sc.large != nil {
		return b.playLarge(ctx, sc)
	}
	return b.inTurn(sc.name, sc.size, func(binary string) ([]figure, error) { return b.play(ctx, binary, sc) })
}
