package main

import (
	"cmp"
	"fmt"
	"html"
	"math"
	"slices"
	"strings"
)

// Dimensions in pixels.
const (
	panelWidth, panelHeight = 300, 190
	left, right             = 55, 20
	top, bottom             = 40, 45
)

// series is one line in a panel.
type series struct{ name, color, figure string }

// panel is a diagram with the lines that have one unit.
type panel struct {
	unit  string
	lines []series
}

// panels are those of each column, from top to bottom.
var panels = []panel{
	{"CPU ms a volume", []series{{"create", "#1f77b4", createCPU}, {"delete", "#ff7f0e", deleteCPU}}},
	{"MiB", []series{{"peak", "#d62728", peakMemory}, {"after sync", "#2ca02c", syncedMemory}}},
	{"requests a volume", []series{{"requests", "#9467bd", requestCount}}},
}

// pointsOf returns the rows with the figures of these lines.
func pointsOf(rows []row, lines ...series) []row {
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool {
		return !slices.ContainsFunc(lines, func(l series) bool { return l.figure == r.Figure })
	})
}

// plot returns an SVG document that plots cost against size. It has a column for each sweep or
// scenario, and a panel for each kind of cost that was measured. other names the second program.
func plot(rows []row, other string) string {
	columns := groupBy(rows, byScenario)
	shown := slices.DeleteFunc(slices.Clone(panels), func(p panel) bool { return len(pointsOf(rows, p.lines...)) == 0 })
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="11">`+"\n",
		len(columns)*panelWidth, len(shown)*panelHeight)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	for x, column := range columns {
		for y, p := range shown {
			fmt.Fprintf(&b, `<g transform="translate(%d,%d)">`+"\n", x*panelWidth, y*panelHeight)
			p.draw(&b, column, other)
			b.WriteString("</g>\n")
		}
	}
	b.WriteString("</svg>\n")
	return b.String()
}

// axisOf returns the label of the sizes of a sweep or a scenario.
func axisOf(name string) string {
	if i := slices.IndexFunc(scenarios, func(sc scenario) bool { return sc.name == name }); i >= 0 {
		return cmp.Or(scenarios[i].axis, name)
	}
	return name
}

// draw draws the panel for the rows of one column. Both axes start at zero.
func (p panel) draw(b *strings.Builder, rows []row, other string) {
	maxX, maxY := 0.0, 0.0
	for _, r := range pointsOf(rows, p.lines...) {
		maxX, maxY = max(maxX, float64(r.Size)), max(maxY, slices.Max(slices.Concat(r.Ours, r.Other)))
	}
	maxX, maxY = max(maxX, 1), ceiling(maxY)
	x := func(v float64) float64 { return left + v/maxX*(panelWidth-left-right) }
	y := func(v float64) float64 { return panelHeight - bottom - v/maxY*(panelHeight-top-bottom) }
	text := func(px, py float64, anchor, color, words string) {
		fmt.Fprintf(b, `<text x="%.1f" y="%.1f" text-anchor="%s" fill="%s">%s</text>`+"\n", px, py, anchor, color, html.EscapeString(words))
	}
	text(left, 16, "start", "black", p.unit)
	text(panelWidth/2+left/2, panelHeight-10, "middle", "black", axisOf(rows[0].Scenario))
	for _, share := range []float64{0, 0.5, 1} {
		fmt.Fprintf(b, `<path d="M%.1f %.1fH%d" stroke="#ddd"/>`+"\n", x(0), y(share*maxY), panelWidth-right)
		text(x(0)-5, y(share*maxY)+4, "end", "#444", fmt.Sprintf("%.4g", share*maxY))
		text(x(share*maxX), panelHeight-bottom+15, "middle", "#444", fmt.Sprintf("%.0f", share*maxX))
	}

	line := func(points []row, color, dashes string, values func(row) []float64) {
		var path []string
		for _, r := range points {
			px, py := x(float64(r.Size)), y(median(values(r)))
			path = append(path, fmt.Sprintf("%.1f,%.1f", px, py))
			fmt.Fprintf(b, `<circle cx="%.1f" cy="%.1f" r="2.5" fill="%s"/>`+"\n", px, py, color)
		}
		fmt.Fprintf(b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="1.5" stroke-dasharray="%s"/>`+"\n", strings.Join(path, " "), color, dashes)
	}
	for i, l := range p.lines {
		points := pointsOf(rows, l)
		if len(points) == 0 {
			continue
		}
		text(float64(left+i*80), 30, "start", l.color, l.name)
		line(points, l.color, "none", func(r row) []float64 { return r.Ours })
		if other != "" {
			line(points, l.color, "4 3", func(r row) []float64 { return r.Other })
		}
	}
	if other != "" {
		text(panelWidth-right, 16, "end", "#444", "dashed: "+other)
	}
}

// ceiling rounds up to 1, 2, 3, 5 or 8 times a power of ten. It returns 1 for zero.
func ceiling(v float64) float64 {
	if v <= 0 {
		return 1
	}
	unit := math.Pow(10, math.Floor(math.Log10(v)))
	for _, step := range []float64{1, 2, 3, 5, 8} {
		if v <= step*unit {
			return step * unit
		}
	}
	return 10 * unit
}
