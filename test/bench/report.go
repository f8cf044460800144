package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"slices"
	"text/tabwriter"
)

// report is the JSON output.
type report struct {
	Machine   string     `json:"machine"` // Figures are comparable only on the same machine.
	Arguments []string   `json:"arguments"`
	Objects   objectKind `json:"objects,omitempty"`
	RTT       float64    `json:"rttMilliseconds,omitempty"`
	Other     string     `json:"other,omitempty"` // the name of the file of -against
	Rows      []row      `json:"rows"`
}

func thisMachine() string {
	model := "CPU"
	info, _ := os.ReadFile("/proc/cpuinfo") // The model is optional.
	if match := regexp.MustCompile(`model name\s*: (.*)`).FindSubmatch(info); match != nil {
		model = string(match[1])
	}
	return fmt.Sprintf("%d × %s, %s/%s", runtime.NumCPU(), model, runtime.GOOS, runtime.GOARCH)
}

// write writes the report and its plot to files with that name and their extensions.
func (r report) write(name string) error {
	text, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(name+".json", append(text, '\n'), 0o600), os.WriteFile(name+".svg", []byte(plot(r.Rows, r.Other)), 0o600))
}

// groupBy splits rows by a key, in the order in which the keys first appear.
func groupBy[K comparable](rows []row, key func(row) K) (groups [][]row) {
	for _, r := range rows {
		i := slices.IndexFunc(groups, func(group []row) bool { return key(group[0]) == key(r) })
		if i < 0 {
			i, groups = len(groups), append(groups, nil)
		}
		groups[i] = append(groups[i], r)
	}
	return groups
}

func byScenario(r row) string { return r.Scenario }

// printTables prints the medians of the rounds: a table for each scenario, with columns for each size.
func printTables(out io.Writer, rows []row) {
	for _, scenario := range groupBy(rows, byScenario) {
		table := tabwriter.NewWriter(out, 0, 0, 2, ' ', tabwriter.AlignRight)
		cases := groupBy(scenario, func(r row) int { return r.Size })
		fmt.Fprintf(table, "\n%s\t", scenario[0].Scenario)
		for _, c := range cases {
			fmt.Fprintf(table, "%d\t", c[0].Size)
			if c[0].Other != nil {
				fmt.Fprint(table, "other\tratio (range)\t")
			}
		}

		for _, figure := range groupBy(scenario, func(r row) string { return r.Figure }) {
			fmt.Fprintf(table, "\n%s\t", figure[0].Figure)
			for _, c := range cases {
				fmt.Fprint(table, cells(c, figure[0].Figure))
			}
		}
		fmt.Fprintln(table)
		_ = table.Flush() // out is the terminal
	}
}

// cells returns the cells of a figure in one case.
func cells(rows []row, figure string) string {
	r := row{Ours: []float64{0}, Other: []float64{0}} // A kind of request may not occur at each size.
	if i := slices.IndexFunc(rows, func(r row) bool { return r.Figure == figure }); i >= 0 {
		r = rows[i]
	}
	switch {
	case rows[0].Other == nil:
		return fmt.Sprintf("%.3f\t", median(r.Ours))
	case r.Ratio == nil:
		return fmt.Sprintf("%.3f\t%.3f\t-\t", median(r.Ours), median(r.Other))
	}
	return fmt.Sprintf("%.3f\t%.3f\t%.2f (%.2f-%.2f)\t", median(r.Ours), median(r.Other), r.Ratio.Median, r.Ratio.Min, r.Ratio.Max)
}

func mebibytes(bytes int64) float64 { return float64(bytes) / (1 << 20) }
