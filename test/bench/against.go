package main

import (
	"fmt"
	"io"
	"slices"
	"text/tabwriter"
)

// pair contains the results of one round: the same case with both programs, one after the other.
type pair struct{ ours, other result }

// comparison contains the ratios for one case.
type comparison struct {
	Over   dimension `json:"over"`
	Size   int       `json:"size"`
	Rounds int       `json:"rounds"`
	Ratios []ratio   `json:"ratios"`
}

// ratio is our figure divided by that of the other program in the same round: the median and the range of all rounds.
// Rounds in which the other figure is zero are ignored. If none is left, all fields are zero.
type ratio struct {
	Of     string  `json:"of"`
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

// compared are the figures to compare.
var compared = []struct {
	of    string
	value func(result) float64
}{
	{"CPU of the start", func(r result) float64 { return r.StartCPU }},
	{"CPU of a create", func(r result) float64 { return r.CreateCPU }},
	{"CPU of a delete", func(r result) float64 { return r.DeleteCPU }},
	{"CPU of the control plane", func(r result) float64 { return r.ControlPlaneCPU }},
	{"memory after start", func(r result) float64 { return float64(r.SyncedBytes) }},
	{"peak memory", func(r result) float64 { return float64(r.PeakBytes) }},
	{"requests a volume", func(r result) float64 { return r.RequestsPerVolume }},
	{"time to a volume, p99", func(r result) float64 { return r.SavedP99 }},
	{"volumes made a second", func(r result) float64 { return r.VolumesPerSecond }},
	{"volumes deleted a second", func(r result) float64 { return r.DeletionsPerSec }},
	{"start to first volume", func(r result) float64 { return r.FirstVolume }},
}

// compare returns the ratios of the rounds. It needs at least one round.
func compare(rounds []pair) comparison {
	c := comparison{Over: rounds[0].ours.Over, Size: rounds[0].ours.Size, Rounds: len(rounds)}
	for _, figure := range compared {
		var ratios []float64
		for _, round := range rounds {
			if other := figure.value(round.other); other != 0 {
				ratios = append(ratios, figure.value(round.ours)/other)
			}
		}
		r := ratio{Of: figure.of}
		if len(ratios) > 0 {
			r.Median, r.Min, r.Max = median(ratios), slices.Min(ratios), slices.Max(ratios)
		}
		c.Ratios = append(c.Ratios, r)
	}
	return c
}

// median needs at least one value.
func median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

func printComparisons(out io.Writer, other string, all []comparison) {
	for _, c := range all {
		fmt.Fprintf(out, "\nRatios to %s with %d %s, taken in turn, rounds: %d\n\n", other, c.Size, c.Over, c.Rounds)
		table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
		fmt.Fprintln(table, "figure\tmedian\tfrom\tto\t")
		for _, r := range c.Ratios {
			fmt.Fprintf(table, "%s\t%.2f\t%.2f\t%.2f\t\n", r.Of, r.Median, r.Min, r.Max)
		}
		_ = table.Flush() // out is the terminal
	}
}
