// Package golden compares output with recorded files.
package golden

import (
	"flag"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

var update = flag.Bool("update", false, "rewrite the golden files of output, and add missing ones of stored formats")

// Compare fails the test unless the file has the text got. With -update it writes the file first.
//
// A .json file records a format that is stored in clusters, where it outlives the release that
// wrote it. So -update can add such a file, but never changes one.
func Compare(tb testing.TB, name, got string) {
	tb.Helper()
	write, advice := *update, "rewrite it with -update"
	if _, err := os.Stat(name); err == nil && filepath.Ext(name) == ".json" {
		write, advice = false, "it records a stored format, so keep it, and add a file with another name (see CONTRIBUTING.md)"
	}
	if write {
		if err := os.WriteFile(name, []byte(got), 0o600); err != nil {
			tb.Fatal(err)
		}
	}

	want, err := os.ReadFile(name)
	if err != nil {
		tb.Fatalf("%v; create it with -update", err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		tb.Errorf("%s differs: %s (-want +got):\n%s", name, advice, diff)
	}
}
