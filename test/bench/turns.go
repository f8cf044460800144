package main

import (
	"fmt"
	"slices"
)

// figure is one measured value. Its name includes the unit.
type figure struct {
	name  string
	value float64
}

// row is one figure of a scenario or a sweep at one size, with its value in each round.
type row struct {
	Scenario string    `json:"scenario"`
	Size     int       `json:"size"`
	Figure   string    `json:"figure"`
	Ours     []float64 `json:"ours"`
	Other    []float64 `json:"other,omitempty"`
	Ratio    *ratio    `json:"ratio,omitempty"`
}

// ratio is our figure divided by that of the other program in the same round: the median and the
// range of all rounds.
type ratio struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// inTurn measures the program once. With two programs, it measures them alternately for all rounds,
// so that other load on the machine affects both. A figure that a turn lacks is zero.
func (b *bench) inTurn(scenario string, size int, measure func(binary string) ([]figure, error)) ([]row, error) {
	turns := []string{b.binary}
	if b.against != "" {
		turns = slices.Repeat([]string{b.binary, b.against}, b.rounds)
	}

	var names []string
	values := map[string][]float64{} // by figure and turn
	for turn, binary := range turns {
		fmt.Fprintf(b.log, "%s: %d, with %s\n", scenario, size, binary)
		figures, err := measure(binary)
		if err != nil {
			return nil, fmt.Errorf("%s: %d, with %s: %w", scenario, size, binary, err)
		}
		for _, f := range figures {
			fmt.Fprintf(b.log, "  %s: %.2f\n", f.name, f.value)
			if values[f.name] == nil {
				names, values[f.name] = append(names, f.name), make([]float64, len(turns))
			}
			values[f.name][turn] = f.value
		}
	}

	rows := make([]row, len(names))
	for i, name := range names {
		rows[i] = row{Scenario: scenario, Size: size, Figure: name}
		rows[i].fill(values[name])
	}
	return rows, nil
}

// fill sets the values from those of all turns. The ratio ignores rounds in which the other figure
// is zero, and stays nil if none is left.
func (r *row) fill(turns []float64) {
	var ratios []float64
	for round := range slices.Chunk(turns, 2) {
		r.Ours, r.Other = append(r.Ours, round[0]), append(r.Other, round[1:]...)
		if len(round) == 2 && round[1] != 0 {
			ratios = append(ratios, round[0]/round[1])
		}
	}
	if len(ratios) > 0 {
		r.Ratio = &ratio{Median: median(ratios), Min: slices.Min(ratios), Max: slices.Max(ratios)}
	}
}

// median needs at least one value.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}
