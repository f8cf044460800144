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
	title string
	lines []series
}

// panels are those of each column, from top to bottom.
var panels = []panel{
	{"CPU time per volume (ms)", []series{{"create", "#1f77b4", createCPU}, {"delete", "#ff7f0e", deleteCPU}}},
	{"Sidecar memory (MiB)", []series{{"peak", "#d62728", peakMemory}, {"after sync", "#2ca02c", syncedMemory}}},
	{"API requests per volume", []series{{"requests", "#9467bd", requestCount}}},
}

// pointsOf returns the rows with the figures of these lines.
func pointsOf(rows []row, lines ...series) []row {
	return slices.DeleteFunc(slices.Clone(rows), func(r row) bool {
		return !slices.ContainsFunc(lines, func(l series) bool { return l.figure == r.Figure })
	})
}

// plot returns an SVG document that plots cost against size. It has a column for each sweep or
// scenario, and a row of panels for each kind of cost that was measured. The panels of a row share
// their vertical axis. other names the second program.
func plot(rows []row, other string) string {
	columns := groupBy(rows, byScenario)
	shown := slices.DeleteFunc(slices.Clone(panels), func(p panel) bool { return len(pointsOf(rows, p.lines...)) == 0 })
	width := len(columns) * panelWidth

	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%d" height="%d" font-family="sans-serif" font-size="11">`+"\n",
		width, len(shown)*panelHeight)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")

	for y, p := range shown {
		c := canvas{Builder: &b, maxY: ceiling(highest(pointsOf(rows, p.lines...)))}
		for x, column := range columns {
			fmt.Fprintf(c, `<g transform="translate(%d,%d)">`+"\n", x*panelWidth, y*panelHeight)
			if x == 0 {
				c.drawFrame(p.title, other, width)
			}
			c.drawPanel(p, column, other != "")
			c.WriteString("</g>\n")
		}
	}
	b.WriteString("</svg>\n")
	return b.String()
}

// highest returns the largest value of either program.
func highest(points []row) (value float64) {
	for _, r := range points {
		value = max(value, slices.Max(slices.Concat(r.Ours, r.Other)))
	}
	return value
}

// axisOf returns the label of the sizes of a sweep or a scenario.
func axisOf(name string) string {
	if i := slices.IndexFunc(scenarios, func(sc scenario) bool { return sc.name == name }); i >= 0 {
		return cmp.Or(scenarios[i].axis, name)
	}
	return name
}

// canvas draws in a panel whose axes go from zero to maxX and maxY.
type canvas struct {
	*strings.Builder
	maxX, maxY float64
}

// ticks are the labeled positions on an axis, as shares of its length.
var ticks = []float64{0, 0.5, 1}

func (c canvas) x(size float64) float64 { return left + size/c.maxX*(panelWidth-left-right) }

func (c canvas) y(value float64) float64 {
	return panelHeight - bottom - value/c.maxY*(panelHeight-top-bottom)
}

func (c canvas) text(x, y float64, anchor, color, words string) {
	fmt.Fprintf(c, `<text x="%.1f" y="%.1f" text-anchor="%s" fill="%s">%s</text>`+"\n", x, y, anchor, color, html.EscapeString(words))
}

// label draws the value of a point with a white outline, so that no grid line strikes it through.
func (c canvas) label(x, y float64, color string, value float64) {
	const outline = `stroke="white" stroke-width="5" paint-order="stroke"`
	fmt.Fprintf(c, `<text x="%.1f" y="%.1f" text-anchor="middle" fill="%s" %s>%s</text>`+"\n", x, y, color, outline, pointLabel(value))
}

// drawFrame draws the title and the vertical axis of a row of panels.
func (c canvas) drawFrame(title, other string, width int) {
	fmt.Fprintf(c, `<text x="10" y="16" font-weight="bold">%s</text>`+"\n", title)
	if other != "" {
		c.text(float64(width-right), 16, "end", "#444", "dashed: "+other)
	}

	for _, share := range ticks {
		value := share * c.maxY
		fmt.Fprintf(c, `<path d="M%d %.1fH%d" stroke="#ddd"/>`+"\n", left, c.y(value), width-right)
		c.text(left-5, c.y(value)+4, "end", "#444", fmt.Sprintf("%.4g", value))
	}
}

// drawPanel draws the horizontal axis and the lines for the rows of one column.
func (c canvas) drawPanel(p panel, rows []row, withOther bool) {
	c.maxX = 1
	for _, r := range pointsOf(rows, p.lines...) {
		c.maxX = max(c.maxX, float64(r.Size))
	}

	fmt.Fprintf(c, `<path d="M%d %.1fH%d" stroke="#444"/>`+"\n", left, c.y(0), panelWidth-right)
	c.text(c.x(c.maxX/2), panelHeight-10, "middle", "black", axisOf(rows[0].Scenario))
	for _, share := range ticks {
		c.text(c.x(share*c.maxX), c.y(0)+15, "middle", "#444", fmt.Sprintf("%.0f", share*c.maxX))
	}

	for i, l := range p.lines {
		points := pointsOf(rows, l)
		if len(points) == 0 {
			continue
		}
		c.text(float64(left+i*80), 30, "start", l.color, l.name)
		c.drawLine(points, l.color, "none", func(r row) []float64 { return r.Ours })
		if withOther {
			c.drawLine(points, l.color, "4 3", func(r row) []float64 { return r.Other })
		}

		// The labels are above the first line and below the second, in case the lines are close.
		offset := float64(i*20 - 6)
		for _, r := range points {
			value := median(r.Ours)
			c.label(c.x(float64(r.Size)), c.y(value)+offset, l.color, value)
		}
	}
}

func (c canvas) drawLine(points []row, color, dashes string, values func(row) []float64) {
	var path []string
	for _, r := range points {
		x := c.x(float64(r.Size))
		y := c.y(median(values(r)))
		path = append(path, fmt.Sprintf("%.1f,%.1f", x, y))
		fmt.Fprintf(c, `<circle cx="%.1f" cy="%.1f" r="2.5" fill="%s"/>`+"\n", x, y, color)
	}
	fmt.Fprintf(c, `<polyline points="%s" fill="none" stroke="%s" stroke-width="1.5" stroke-dasharray="%s"/>`+"\n", strings.Join(path, " "), color, dashes)
}

func pointLabel(value float64) string {
	if value < 10 {
		return fmt.Sprintf("%.1f", value)
	}
	return fmt.Sprintf("%.0f", value)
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
