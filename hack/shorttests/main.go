// Command shorttests prints the tests of a package that do the same with and without -short, separated by "|". Its
// argument is the package's directory. `make test-long` skips these tests, because `make test` runs all of each.
package main

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/csi-sidecars/external-provisioner/hack/testsource"
)

func main() {
	if len(os.Args) != 2 {
		fmt.Fprintln(os.Stderr, "Usage: shorttests DIRECTORY")
		os.Exit(2)
	}
	tests, err := shortTests(os.DirFS(os.Args[1]))
	if err != nil {
		fmt.Fprintln(os.Stderr, "shorttests:", err)
		os.Exit(1)
	}
	fmt.Println(strings.Join(tests, "|"))
}

// shortTests returns the tests that reach neither cluster.Long nor testing.Short through the package's helpers and
// tables. Names aren't resolved, so a namesake makes a test run twice, and never makes it drop out.
func shortTests(dir fs.FS) ([]string, error) {
	files, err := fs.Glob(dir, "*_test.go")
	if err != nil {
		return nil, err
	}
	all := testsource.Declarations{}
	for _, file := range files {
		source, err := fs.ReadFile(dir, file)
		if err != nil {
			return nil, err
		}
		if err := all.Add(file, string(source)); err != nil {
			return nil, err
		}
	}
	long := slices.Concat(all.Users("Long"), all.Users("Short"))
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool {
		return !all[name].IsTest || slices.Contains(long, name)
	}), nil
}
