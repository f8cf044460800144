// Package testsource reads the test files of a package, and finds the tests that use a helper.
package testsource

import (
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// testName matches what go test runs, except TestMain and benchmarks.
var testName = regexp.MustCompile(`^(Test|Fuzz|Example)($|\P{Ll})`)

// Declarations are the top-level declarations in the test files of a package, by name. Names are not resolved, so
// methods of the same name are one declaration.
type Declarations map[string]*Declaration

// Declaration is a function, variable, constant or type.
type Declaration struct {
	IsTest bool
	// Sources has the tokens of each declaration of that name, sorted. Comments and formatting are no part of them.
	Sources []string
	// mentions has all identifiers in it.
	mentions map[string]bool
}

// Add adds the declarations of a file.
func (all Declarations) Add(filename, source string) error {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, filename, source, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	for _, decl := range file.Decls {
		for name, node := range namedIn(decl) {
			if all[name] == nil {
				all[name] = &Declaration{mentions: map[string]bool{}}
			}
			all[name].scan(source[files.Position(node.Pos()).Offset:files.Position(node.End()).Offset])
			if function, ok := node.(*ast.FuncDecl); ok && function.Recv == nil {
				all[name].IsTest = testName.MatchString(name) && name != "TestMain"
			}
		}
	}
	return nil
}

// namedIn returns the functions, variables, constants and types of a declaration, by name.
func namedIn(decl ast.Decl) map[string]ast.Node {
	named := map[string]ast.Node{}
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		named[decl.Name.Name] = decl
	case *ast.GenDecl:
		for _, spec := range decl.Specs {
			switch spec := spec.(type) {
			case *ast.TypeSpec:
				named[spec.Name.Name] = spec
			case *ast.ValueSpec:
				for _, name := range spec.Names {
					named[name.Name] = spec
				}
			}
		}
	}
	delete(named, "_") // Nothing can refer to it, but nearly every test mentions it.
	return named
}

// scan adds source code that has been parsed without an error.
func (d *Declaration) scan(source string) {
	var s scanner.Scanner
	s.Init(token.NewFileSet().AddFile("", -1, len(source)), []byte(source), nil, 0)
	var tokens strings.Builder
	for _, kind, literal := s.Scan(); kind != token.EOF; _, kind, literal = s.Scan() {
		if kind == token.IDENT {
			d.mentions[literal] = true
		}
		if kind != token.SEMICOLON && kind != token.COMMA { // These come and go with line breaks.
			tokens.WriteString(kind.String() + literal + " ")
		}
	}
	d.Sources = append(d.Sources, tokens.String())
	slices.Sort(d.Sources)
}

// Users returns the tests that use an identifier: first those that name it, then those that name one of its users, and
// so on.
func (all Declarations) Users(identifier string) (tests []string) {
	names, seen := slices.Sorted(maps.Keys(all)), map[string]bool{identifier: true}
	for queue := []string{identifier}; len(queue) > 0; queue = queue[1:] {
		for _, name := range names {
			if seen[name] || !all[name].mentions[queue[0]] {
				continue
			}
			if seen[name] = true; all[name].IsTest {
				tests = append(tests, name)
			}
			queue = append(queue, name)
		}
	}
	return tests
}
