package main

import (
	"strings"
	"testing"
)

func TestColumnsOfThePlotShareOneAxis(t *testing.T) {
	t.Parallel()
	svg := plot([]row{
		{Scenario: "large", Size: 50_000, Figure: peakMemory, Ours: []float64{200}},
		{Scenario: "large-node", Size: 50_000, Figure: peakMemory, Ours: []float64{50.2}},
	}, "")

	for what, want := range map[string]string{
		"the title":                        "Sidecar memory (MiB)",
		"the middle of the axis":           ">100<",
		"a point at the top":               `points="280.0,40.0"`,
		"a point at a quarter of the axis": `points="280.0,118.6"`,
		"the label of that point":          ">50<",
	} {
		if got := strings.Count(svg, want); got != 1 {
			t.Errorf("%s: want %s once, got it %d times in:\n%s", what, want, got, svg)
		}
	}
}
