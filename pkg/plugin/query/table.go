package query

import (
	"fmt"
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/pkg/base/text"
)

// This file lays out the tables of a Page, and adapts them to the width of the terminal.

const (
	// minLastColumnWidth is the least width into which the last column of a table is wrapped.
	minLastColumnWidth = 30
	// columnGap is the number of spaces between two columns.
	columnGap = 3
	// maxCellBytes is the length to which a cell is cut, except in the last column. It leaves room for
	// any namespace and name, and keeps one overlong cell from widening all rows.
	maxCellBytes = 512
)

// Table adds rows under a header. It adds nothing if there are no rows. If the terminal is too narrow
// for the columns, each cell gets a line of its own, after the title of its column.
func (p *Page) Table(indent string, header []string, rows [][]string) {
	if len(rows) == 0 {
		return
	}

	table := withHeader(header, rows)
	if p.fitsTerminal(indent, table) {
		p.Columns(indent, table)
		return
	}

	for i, row := range rows {
		if i > 0 {
			p.Blank()
		}
		var titledCells [][]string
		for column, title := range header[:len(row)] {
			titledCells = append(titledCells, []string{title, row[column]})
		}
		p.Columns(indent, titledCells)
	}
}

// NarrowTable is like Table, but leaves out optional columns if that makes the table fit the
// terminal. optional has their titles, in the order in which they are left out.
func (p *Page) NarrowTable(header []string, rows [][]string, optional ...string) {
	table := withHeader(header, rows)
	var omitted []string
	for _, title := range optional {
		if p.fitsTerminal("", table) {
			break
		}
		table = withoutColumn(table, slices.Index(table[0], title))
		omitted = append(omitted, title)
	}

	omittingHelps := len(omitted) > 0 && len(rows) > 0 && p.fitsTerminal("", table)
	if !omittingHelps {
		p.Table("", header, rows)
		return
	}
	p.Columns("", table)
	p.Textf("Use -o wide to see %s.", strings.Join(omitted, ", "))
}

// Columns adds rows with aligned cells. There must be at least one row. The last cell of each row is
// wrapped to fit the terminal.
func (p *Page) Columns(indent string, rows [][]string) {
	widths := columnWidths(rows)
	for _, row := range rows {
		var padded strings.Builder
		for i, cell := range row[:len(row)-1] {
			fmt.Fprintf(&padded, "%-*s", widths[i]+columnGap, Visible(text.Cut(cell, maxCellBytes)))
		}
		leadingCells := indent + padded.String()
		lastCell := row[len(row)-1]

		// On a terminal, wrapping also gives a suggested command a line of its own.
		needsMoreLines := visibleLength(leadingCells+lastCell) > p.Terminal || HasCommand(lastCell)
		if p.Terminal > 0 && needsMoreLines {
			p.wrap(leadingCells, lastCell, p.Terminal)
		} else {
			p.Linef("%s", leadingCells+lastCell)
		}
	}
}

// fitsTerminal reports whether the terminal is wide enough for the columns, if the last one is
// wrapped. Without a terminal, every table fits.
func (p *Page) fitsTerminal(indent string, rows [][]string) bool {
	widths := columnWidths(rows)
	last := len(widths) - 1

	needed := len(indent)
	for _, width := range widths[:last] {
		needed += width + columnGap
	}
	needed += min(widths[last], minLastColumnWidth)
	return p.Terminal == 0 || needed <= p.Terminal
}

// columnWidths returns the width of the widest cell of each column.
func columnWidths(rows [][]string) []int {
	widths := make([]int, len(rows[0]))
	for _, row := range rows {
		for i, cell := range row {
			widths[i] = max(widths[i], visibleLength(text.Cut(cell, maxCellBytes)))
		}
	}
	return widths
}

// withHeader returns the rows with the header as an additional first row.
func withHeader(header []string, rows [][]string) [][]string {
	return slices.Concat([][]string{header}, rows)
}

// withoutColumn returns a copy of the rows without the column at that index.
func withoutColumn(rows [][]string, column int) [][]string {
	narrowed := make([][]string, len(rows))
	for i, row := range rows {
		narrowed[i] = slices.Concat(row[:column], row[column+1:])
	}
	return narrowed
}
