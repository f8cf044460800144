package structure

import (
	"errors"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const maxLines, maxMethods = 300, 25

func TestPackages(t *testing.T) {
	t.Parallel()
	for _, root := range []string{"../../cmd", "../../pkg"} {
		err := filepath.WalkDir(root, func(dir string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				for _, violation := range violations(t, dir) {
					t.Errorf("%s: %s", dir, violation)
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestViolationsAreFound(t *testing.T) {
	t.Parallel()
	var methods strings.Builder
	for i := range maxMethods + 1 {
		fmt.Fprintf(&methods, "func (T) m%d() { low() }\n", i)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{
		"a.go": "type T struct{}\n" + methods.String(),
		"b.go": "func low() { lowest() }\n" + strings.Repeat("\n", maxLines-1),
		"c.go": "func lowest() { _ = T{} }\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("package p\n"+text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{"b.go has 301 lines", "T has 26 methods", "files use each other: a.go → low in b.go → lowest in c.go → T in a.go"}
	if diff := cmp.Diff(want, violations(t, dir)); diff != "" {
		t.Errorf("violations (-want +got):\n%s", diff)
	}
}

// violations checks the package in dir without its tests.
func violations(t *testing.T, dir string) (found []string) {
	t.Helper()
	sources, err := build.ImportDir(dir, 0)
	if _, empty := errors.AsType[*build.NoGoError](err); empty {
		return nil
	} else if err != nil {
		t.Fatal(err)
	}
	positions := token.NewFileSet()
	var files []*ast.File
	for _, name := range sources.GoFiles {
		file, err := parser.ParseFile(positions, filepath.Join(dir, name), nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		if lines := positions.File(file.Pos()).LineCount(); lines > maxLines {
			found = append(found, fmt.Sprintf("%s has %d lines", name, lines))
		}
		files = append(files, file)
	}
	// Imports are not loaded, so errors are expected. The names of the package itself are still resolved.
	info := &types.Info{Uses: map[*ast.Ident]types.Object{}}
	pkg, _ := (&types.Config{Error: func(error) {}}).Check(dir, positions, files, info)
	for _, name := range pkg.Scope().Names() {
		if named, ok := pkg.Scope().Lookup(name).Type().(*types.Named); ok && named.Obj().Name() == name && named.NumMethods() > maxMethods {
			found = append(found, fmt.Sprintf("%s has %d methods", name, named.NumMethods()))
		}
	}
	fileOf := func(p token.Pos) string { return filepath.Base(positions.Position(p).Filename) }
	g := graph{}
	for _, name := range sources.GoFiles {
		g[name] = map[string]string{}
	}
	for use, object := range info.Uses {
		if from, to := fileOf(use.Pos()), fileOf(object.Pos()); object.Pkg() == pkg && from != to {
			g[from][to] = max(g[from][to], object.Name())
		}
	}
	for _, name := range sources.GoFiles {
		if cycle := g.path(name, name, map[string]bool{}); cycle != "" {
			return append(found, "files use each other: "+name+cycle)
		}
	}
	return found
}

// graph has for each file the files that it uses, with one of the names that it uses.
type graph map[string]map[string]string

// path describes how one file uses another one, also indirectly; "" if it does not.
func (g graph) path(from, to string, visited map[string]bool) string {
	visited[from] = true
	for _, next := range slices.Sorted(maps.Keys(g[from])) {
		step := fmt.Sprintf(" → %s in %s", g[from][next], next)
		if next == to {
			return step
		}
		if !visited[next] {
			if rest := g.path(next, to, visited); rest != "" {
				return step + rest
			}
		}
	}
	return ""
}
