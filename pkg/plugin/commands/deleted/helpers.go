package deleted

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/duration"
	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/pkg/plugin/query"
)

// This file has the helpers for slices and for text that the whole package uses.

// without returns the items that don't match, in a new slice.
func without[T any](items []T, matches func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(items), matches)
}

// firstOrNil returns the first item, or nil if there is none.
func firstOrNil[T any](items []*T) *T {
	if len(items) == 0 {
		return nil
	}
	return items[0]
}

// distinct returns the items in their order, without zero values and repetitions.
func distinct[T comparable](items []T) []T {
	var zero T
	seen := sets.New(zero)
	return without(items, func(item T) bool {
		isKnown := seen.Has(item)
		seen.Insert(item)
		return isKnown
	})
}

// appendNew appends the texts that are neither empty nor in the list already. Many functions return
// "" if they have nothing to say, so their results can be passed without a check. In a loop over
// all claims, use distinct once instead.
func appendNew(list []string, texts ...string) []string { return distinct(slices.Concat(list, texts)) }

// inflection matches a choice between singular and plural, such as "[is|are]".
var inflection = regexp.MustCompile(`\[(\w*)\|(\w*)\]`)

// formatNames puts the sorted names in place of the format's %s, and resolves its inflections. For
// example, "pod[|s] %s [is|are] down" becomes "pod a is down" or "pods a, b are down". It returns
// "" if there are no names.
func formatNames(format string, names []string) string {
	if len(names) == 0 {
		return ""
	}

	form := "$1"
	if len(names) > 1 {
		form = "$2"
	}
	list := strings.Join(slices.Sorted(slices.Values(names)), ", ")
	return fmt.Sprintf(inflection.ReplaceAllString(format, form), list)
}

// ago returns a text such as "5m ago". The zero time is shown as unknown.
func ago(t, now time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return duration.HumanDuration(max(now.Sub(t), 0)) + " ago"
}

// timeCell returns the time in RFC 3339. The zero time is shown as unknown.
func timeCell(t time.Time) string {
	if t.IsZero() {
		return "<unknown>"
	}
	return t.Format(time.RFC3339)
}

// writeParagraphs adds each paragraph after a blank line.
func writeParagraphs(page *query.Page, paragraphs []string) {
	for _, text := range paragraphs {
		page.Blank()
		page.Textf("%s", text)
	}
}

// writeUnwrapped adds a table with one line for each row, even if the terminal is narrower, as
// kubectl does.
func writeUnwrapped(page *query.Page, indent string, rows [][]string) {
	var table query.Page
	table.Columns(indent, rows)
	page.Lines(table.String())
}
