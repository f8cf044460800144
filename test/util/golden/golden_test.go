package golden

import (
	"os"
	"path/filepath"
	"testing"
)

type recorder struct {
	testing.TB
	failed bool
}

func (r *recorder) Errorf(string, ...any) { r.failed = true }

func TestUpdateOnlyAddsStoredFormats(t *testing.T) {
	defer func(was bool) { *update = was }(*update)
	*update = true

	for name, want := range map[string]string{"help.golden": "second", "v1.json": "first"} {
		file, second := filepath.Join(t.TempDir(), name), &recorder{TB: t}
		Compare(t, file, "first")
		Compare(second, file, "second")
		if got, err := os.ReadFile(file); string(got) != want || second.failed != (want == "first") {
			t.Errorf("%s has %q (%v), want %q; the comparison failed: %t", name, got, err, want, second.failed)
		}
	}
}
