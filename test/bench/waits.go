package main

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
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

// setScales parses the value of -scale.
func (b *bench) setScales(text string) error {
	b.scales = nil
	for word := range strings.SplitSeq(text, ",") {
		scale, err := strconv.ParseFloat(word, 64)
		if valid := err == nil && scale > 0; !valid {
			return fmt.Errorf("%q is not a factor above zero", word)
		}
		b.scales = append(b.scales, scale)
	}
	slices.Sort(b.scales)
	return nil
}

// playScales plays a scenario at each of its sizes.
func (b *bench) playScales(ctx context.Context, sc scenario) (all []row, _ error) {
	unscaled := float64(sc.size)
	for _, scale := range b.scales {
		sc.size = max(1, int(math.Round(unscaled*scale)))
		rows, err := b.playScenario(ctx, sc)
		if err != nil {
			return nil, err
		}
		all = append(all, rows...)
	}
	return all, nil
}

// playScenario plays a scenario with each program.
func (b *bench) playScenario(ctx context.Context, sc scenario) ([]row, error) {
	if sc.large != nil {
		return b.playLarge(ctx, sc)
	}
	return b.inTurn(sc.name, sc.size, func(binary string) ([]figure, error) { return b.play(ctx, binary, sc) })
}
