package provisioner

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The test reads the source of this package and of its internal ones. Starting at each call that can
// erase a volume, it follows all callers until it finds an early return for a volume that is kept.
func TestEveryDeletionAsksTheJudge(t *testing.T) {
	t.Parallel()
	uses := usesByName(t)
	asksJudge := func(exit *ast.IfStmt) bool {
		return strings.HasSuffix(types.ExprString(exit.Cond), ".Judge() != deleteguard.Erase")
	}
	// The ordinary path may save a PersistentVolume once it has sent orphans to the cleanup.
	divertsOrphans := func(exit *ast.IfStmt) bool { return types.ExprString(exit.Cond) == "standing == provisioning.Orphaned" }

	for sink, protects := range map[string]func(*ast.IfStmt) bool{
		"DeleteVolume":      asksJudge,
		"PersistentVolumes": func(exit *ast.IfStmt) bool { return asksJudge(exit) || divertsOrphans(exit) },
	} {
		if path := unprotectedPath(uses, []string{sink}, protects); path != nil {
			t.Errorf("deleteguard.Leftover is not asked on the path %s", strings.Join(path, " <- "))
		}
	}
}

// use is a mention of a name in a function.
type use struct {
	// function is empty for a mention in a package-level variable.
	function string
	// exits are the top-level if statements before the mention that end with a return.
	exits []*ast.IfStmt
}

// unprotectedPath extends path to an entry point of the package, past no exit that protects it. It
// returns nil if that is impossible.
func unprotectedPath(uses map[string][]use, path []string, protects func(*ast.IfStmt) bool) []string {
	name := path[len(path)-1]
	isExported := len(path) > 1 && ast.IsExported(name)
	if isExported || len(uses[name]) == 0 {
		return path
	}

	for _, u := range uses[name] {
		if slices.ContainsFunc(u.exits, protects) || slices.Contains(path, u.function) {
			continue
		}
		if found := unprotectedPath(uses, append(slices.Clone(path), u.function), protects); found != nil {
			return found
		}
	}
	return nil
}

func usesByName(t *testing.T) map[string][]use {
	uses := map[string][]use{}
	collect := func(root ast.Node, u use) {
		ast.Inspect(root, func(node ast.Node) bool {
			switch node := node.(type) {
			case *ast.SelectorExpr:
				return types.ExprString(node) != "provisioning.DeleteVolume" // That is an action of the machine.
			case *ast.Ident:
				uses[node.Name] = append(uses[node.Name], u)
			}
			return true
		})
	}

	for _, declaration := range productDeclarations(t) {
		switch declaration := declaration.(type) {
		case *ast.GenDecl:
			if declaration.Tok == token.VAR {
				collect(declaration, use{})
			}
		case *ast.FuncDecl:
			u := use{function: declaration.Name.Name}
			for _, statement := range declaration.Body.List {
				collect(statement, u)
				if exit, ok := statement.(*ast.IfStmt); ok && endsWithReturn(exit.Body) {
					u.exits = append(u.exits, exit)
				}
			}
		}
	}
	return uses
}

func endsWithReturn(block *ast.BlockStmt) bool {
	if len(block.List) == 0 {
		return false
	}
	_, returns := block.List[len(block.List)-1].(*ast.ReturnStmt)
	return returns
}

func productDeclarations(t *testing.T) (declarations []ast.Decl) {
	err := filepath.WalkDir(".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		declarations = append(declarations, file.Decls...)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return declarations
}
