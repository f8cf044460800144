package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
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

// waitRow is one figure of a scenario, with its value in each round.
type waitRow struct {
	Scenario string    `json:"scenario"`
	Size     int       `json:"size"`
	Figure   string    `json:"figure"`
	Ours     []float64 `json:"ours"`
	Other    []float64 `json:"other,omitempty"`
}

// runWaits plays the selected scenarios and writes the results.
func (b *bench) runWaits(ctx context.Context, r report) error {
	for _, sc := range b.waits {
		sc.size = max(1, int(float64(sc.size)*b.scale))
		rows, err := b.playRounds(ctx, sc)
		if err != nil {
			return fmt.Errorf("scenario %s: %w", sc.name, err)
		}
		r.Waits = append(r.Waits, rows...)
	}
	fmt.Printf("%d × %s, round-trip time %s\n\n", r.Machine.CPUs, r.Machine.CPU, b.rtt)
	printWaits(os.Stdout, r.Waits)
	return r.writeJSON(filepath.Join(b.out, "waits.json"))
}

func (b *bench) playRounds(ctx context.Context, sc scenario) ([]waitRow, error) {
	if sc.large != nil {
		return b.playLarge(ctx, sc)
	}
	return b.playInTurn(sc, func(binary string) ([]figure, error) { return b.play(ctx, binary, sc) })
}

// playInTurn plays the scenario once or, with two programs, alternately for all rounds.
func (b *bench) playInTurn(sc scenario, play func(binary string) ([]figure, error)) ([]waitRow, error) {
	turns := []string{b.binary}
	if b.against != "" {
		turns = slices.Repeat([]string{b.binary, b.against}, b.rounds)
	}
	var rows []waitRow
	for turn, binary := range turns {
		fmt.Fprintf(b.log, "%s: %d, with %s\n", sc.name, sc.size, binary)
		figures, err := play(binary)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", binary, err)
		}
		for i, f := range figures {
			fmt.Fprintf(b.log, "  %s: %.2f\n", f.name, f.value)
			if turn == 0 {
				rows = append(rows, waitRow{Scenario: sc.name, Size: sc.size, Figure: f.name})
			}
			if turn%2 == 0 {
				rows[i].Ours = append(rows[i].Ours, f.value)
			} else {
				rows[i].Other = append(rows[i].Other, f.value)
			}
		}
	}
	return rows, nil
}

// printWaits prints the medians of the rounds.
func printWaits(out io.Writer, rows []waitRow) {
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
	fmt.Fprintln(table, "scenario\tsize\tfigure\tours\tother\t")
	for _, row := range rows {
		other := "-"
		if len(row.Other) > 0 {
			other = fmt.Sprintf("%.3f", median(row.Other))
		}
		fmt.Fprintf(table, "%s\t%d\t%s\t%.3f\t%s\t\n", row.Scenario, row.Size, row.Figure, median(row.Ours), other)
	}
	_ = table.Flush() // out is the terminal
}
