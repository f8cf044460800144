package shield

import (
	"go/scanner"
	"go/token"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// namesAnnotation matches the constants for provisioned-by, and its key, also as part of a JSON path.
var namesAnnotation = regexp.MustCompile(`^AnnProvisionedBy$|^AnnDynamicallyProvisioned$|(/|~1)provisioned-by`)

// Any other reader would take the PV of a waiting volume for that of another provisioner.
func TestOnlyOneFileReadsProvisionedBy(t *testing.T) {
	t.Parallel()
	var got []string
	module := os.DirFS("../../..")
	for _, dir := range []string{"cmd", "pkg"} {
		err := fs.WalkDir(module, dir, func(name string, _ fs.DirEntry, err error) error {
			if err != nil || !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go") {
				return err
			}
			source, err := fs.ReadFile(module, name)
			if hasToken(source, namesAnnotation) {
				got = append(got, name)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	const declaration, reader = "pkg/base/wellknown/metadata.go", "pkg/volume/shield/provisioner.go"
	if !slices.Equal(got, []string{declaration, reader}) {
		t.Errorf("%v name the annotation provisioned-by; call shield.Provisioner instead", got)
	}
}

// hasToken reports whether an identifier or a literal of the Go source matches. Comments don't count.
func hasToken(source []byte, pattern *regexp.Regexp) bool {
	var tokens scanner.Scanner
	tokens.Init(token.NewFileSet().AddFile("", -1, len(source)), source, nil, 0)
	for _, kind, text := tokens.Scan(); kind != token.EOF; _, kind, text = tokens.Scan() {
		if pattern.MatchString(text) {
			return true
		}
	}
	return false
}
