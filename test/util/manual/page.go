package manual

import (
	"cmp"
	"regexp"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

// Values replace the upper-case placeholders of the manual.
type Values map[string]string

var placeholder = regexp.MustCompile(`\b[A-Z_]+\b`)

// FillIn replaces the placeholders in the text that have a value.
func (v Values) FillIn(text string) string {
	return placeholder.ReplaceAllStringFunc(text, func(word string) string { return cmp.Or(v[word], word) })
}

// Command returns the first command on a page that begins with a match of the pattern.
func Command(t *testing.T, page, pattern string, values Values) string {
	t.Helper()
	return quote(t, page, pattern+"[^`\n]*", values)
}

func quote(t *testing.T, page, pattern string, values Values) string {
	t.Helper()
	text := regexp.MustCompile(pattern).FindString(string(deploy.ReadFile(t, "..", "docs", page)))
	if text == "" {
		t.Fatalf("nothing in %s matches %q", page, pattern)
	}
	return values.FillIn(text)
}
