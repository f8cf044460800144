package remedy

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// Only this package has rows in the table that pastes each command on a real control plane.
func TestNoOtherPackageSpellsSuchACommand(t *testing.T) {
	t.Parallel()
	code := newSources()
	for _, root := range []string{"../../../pkg", "../../../cmd"} {
		err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
			switch {
			case err != nil:
				return err
			case entry.Name() == "remedy":
				return filepath.SkipDir
			case filepath.Ext(path) != ".go", strings.HasSuffix(path, "_test.go"):
				return nil
			}
			return code.add(path, nil)
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	found := code.writingCommands()
	for _, place := range slices.Sorted(maps.Keys(found)) {
		t.Errorf("%s spells a command that belongs in package remedy: %s", place, found[place])
	}
}

func TestSpellingsOfACommand(t *testing.T) {
	t.Parallel()
	for statements, isCommand := range map[string]bool{
		`_ = "kubectl delete pvc data"`:                                                true,
		`_ = "run kubectl patch pv " + name + " -p " + patch`:                          true,
		`_ = "kubectl -n " + ns + " delete pvc " + name`:                               true,
		`_ = "kubectl " + "delete " + ("lease/" + name)`:                               true,
		`_ = "kubectl --namespace=" + ns + " edit persistentvolumeclaims"`:             true,
		`_ = "kubectl --context prod delete --wait=false -n " + ns + " pvc " + name`:   true,
		`_ = "kubectl delete pod,pvc --all"`:                                           true,
		`_ = "kubectl delete leases.coordination.k8s.io " + name`:                      true,
		`_ = "kubectl delete " + kind + " " + name`:                                    true,
		`_ = "kubectl " + verb + " pv " + name`:                                        true,
		`_ = "kubectl get pv " + name + " -o yaml | kubectl replace --force -f -"`:     true,
		`_ = "kubectl apply -f " + file`:                                               true,
		`_ = program + " delete pvc " + name`:                                          true,
		`_ = "annotate pv " + name`:                                                    true,
		`_ = fmt.Sprintf("kubectl %s pv %s", "delete", name)`:                          true,
		`_ = fmt.Sprintf("kubectl %[2]s %[1]v %[3]q", "pv", "label", name)`:            true,
		`_ = fmt.Errorf("%w: run %s delete pv %s", err, tool, name)`:                   true,
		`_ = fmt.Sprintf("%s operations forget %s", program, lease)`:                   true,
		`_ = fmt.Sprintf("then run operations forget %s -n %s", lease, ns)`:            true,
		`_ = fmt.Sprint("kubectl ", "delete pv ", name)`:                               true,
		`fmt.Fprintln(w, "kubectl", "delete", "pv", name)`:                             true,
		`page.Textf("Run %s undelete %s", hint.PluginName, name)`:                      true,
		`_ = strings.Join([]string{"kubectl", "-n", ns, "delete", "pvc", name}, " ")`:  true,
		`_ = tool + " " + remove + " pvc"`:                                             true,
		`_ = hint.PluginName + " undelete"`:                                            true,
		`_ = hint.Plugin("undelete --all -n %s", ns)`:                                  true,
		`_ = hint.Plugin("-n %s undelete %s", ns, name)`:                               true,
		`_ = hint.Plugin("operations forget LEASE")`:                                   true,
		`_ = hint.Spell("kubectl -n %s", ns).Add(" label").AddEach(" pvc/%s", names)`:  true,
		`_ = hint.Spell(tool).AddValue(" -n ", ns).Add(" patch pvc %s", name)`:         true,
		`_ = inNamespace(ns) + "delete pvc " + name`:                                   true,
		`const verb = "patch"; _ = "kubectl " + verb + " lease"`:                       true,
		`text := "kubectl -n " + ns; text += " delete"; text += " pvc"`:                true,
		`line := hint.Spell("kubectl"); line = line.Add(" delete pv %s", name)`:        true,
		`words := []string{"kubectl"}; words = append(words, "delete", "pv")`:          true,
		`b.WriteString("kubectl -n " + ns); fmt.Fprintf(&b, " delete pvc %s", name)`:   true,
		`_ = map[string]string{"next": "kubectl -n " + ns + " delete pvc " + name}`:    true,
		`_ = "Usage: kubectl csi-provisioner status\n\nOr run kubectl delete pv NAME"`: true,

		`_ = "kubectl get pv " + name + " -o yaml"`:                                    false,
		`_ = "kubectl -n " + ns + " describe pvc " + name`:                             false,
		`_ = hint.Spell("kubectl delete pod -n %s %s", ns, name)`:                      false,
		`_ = hint.Spell("kubectl -n %s delete pod %s", ns, name)`:                      false,
		`_ = hint.Spell("kubectl scale -n %s %s/%s --replicas=1", ns, kind, name)`:     false,
		`_ = hint.Plugin("explain pv/%s", name)`:                                       false,
		`_ = hint.Plugin("deleted -n %s", ns)`:                                         false,
		`_ = hint.Plugin("operations")`:                                                false,
		`_ = "To keep the data, run: " + hint.Command(remedy.Retain(name))`:            false,
		`_ = "Run undelete again for " + name`:                                         false,
		`_ = "it was set with kubectl apply, and Flux will remove it"`:                 false,
		`_ = fmt.Errorf("delete PersistentVolume %s: %w", name, err)`:                  false,
		`_ = query.NewBase(o, wait, "undelete", short, long)`:                          false,
		`_ = "Usage: kubectl csi-provisioner undelete CLAIM\n  kubectl delete pv OLD"`: false,
	} {
		code := newSources()
		for path, text := range map[string]string{
			"hint.go": `package hint; const PluginName = "kubectl csi-provisioner"`,
			"consts.go": `package sample; const tool = "kubectl"; var remove = "delete"
				func inNamespace(name string) string { return tool + " -n " + name + " " }`,
			"sample.go": "package sample; func f() { " + statements + " }",
		} {
			if err := code.add(path, text); err != nil {
				t.Fatal(err)
			}
		}
		if found := code.writingCommands(); (len(found) > 0) != isCommand {
			t.Errorf("%s: found %q, want a command: %t", statements, found, isCommand)
		}
	}
}

// unknown stands for a part of a text that only the running program knows.
const unknown = "§"

const (
	// flags matches any number of flags. Only the listed ones take their value from the next word.
	flags   = `(?: +(?:(?:-n|-l|-p|--namespace|--context|--kubeconfig|--as|--type) +\S+|-\S+))*`
	verbs   = `(?:annotate|apply|create|delete|edit|label|patch|replace)`
	objects = `(?:\S+,)?(?:pvc?s?|persistentvolume(?:claim)?s?|leases?)\b`
	start   = `(?:^ *|` + unknown + flags + ` +)`
)

// writingCommand matches a text with a command that changes a PV, a PVC or a Lease, or may do so.
var writingCommand = regexp.MustCompile(strings.Join([]string{
	`kubectl` + flags + `(?: +` + unknown + `)* +` + verbs + flags + ` +(?:(?i:` + objects + `)|-f\b|--filename|` + unknown + `)`,
	`kubectl` + flags + ` +` + unknown + flags + ` +` + objects,
	`csi-provisioner` + flags + ` +(?:undelete|operations +forget)\b`,
	// These lack the name of the program.
	start + verbs + flags + ` +(?:pvc?[ /])`,
	start + `undelete +(?:pv/|-n |--all|` + unknown + `)`,
	`operations +forget +(?:-n |` + unknown + `)`,
}, "|"))

// usage matches the paragraph of a help text that shows how to call the command.
var usage = regexp.MustCompile(`Usage:.*(?:\n.+)*`)

// sources works out the texts that Go code builds. It follows concatenation, formats, constants,
// variables, chains of methods and functions that only return an expression. It ignores control flow.
type sources struct {
	positions *token.FileSet
	files     []*ast.File
	// values and functions are the top-level declarations, by names such as "hint.PluginName".
	values    map[string]ast.Expr
	functions map[string]*ast.FuncDecl
}

func newSources() *sources {
	return &sources{positions: token.NewFileSet(), values: map[string]ast.Expr{}, functions: map[string]*ast.FuncDecl{}}
}

// add parses a file. It reads the file if text is nil.
func (s *sources) add(path string, text any) error {
	file, err := parser.ParseFile(s.positions, path, text, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	s.files = append(s.files, file)

	for _, declaration := range file.Decls {
		switch d := declaration.(type) {
		case *ast.FuncDecl:
			if d.Recv == nil {
				s.functions[file.Name.Name+"."+d.Name.Name] = d
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				if values, ok := spec.(*ast.ValueSpec); ok {
					for i, value := range values.Values {
						s.values[file.Name.Name+"."+values.Names[i].Name] = value
					}
				}
			}
		}
	}
	return nil
}

// writingCommands returns the texts that match writingCommand, by their file and line.
func (s *sources) writingCommands() map[string]string {
	found := map[string]string{}
	for _, file := range s.files {
		for _, declaration := range file.Decls {
			in := scope{sources: s, pkg: file.Name.Name, locals: map[string]string{}}
			for node := range ast.Preorder(declaration) {
				if text := usage.ReplaceAllString(in.visit(node), ""); writingCommand.MatchString(text) {
					position := s.positions.Position(node.Pos())
					found[position.Filename+":"+strconv.Itoa(position.Line)] = text
				}
			}
		}
	}
	return found
}

// scope is the inside of one top-level declaration.
type scope struct {
	*sources
	pkg    string
	locals map[string]string
	// depth counts the declarations that have been followed, which may refer to each other.
	depth int
}

// visit returns the text that the node yields or assigns. It remembers the texts of variables.
func (in scope) visit(node ast.Node) string {
	switch n := node.(type) {
	case *ast.ValueSpec:
		for i, value := range n.Values {
			in.locals[n.Names[i].Name] = in.text(value)
		}
	case *ast.AssignStmt:
		var texts []string
		for i, value := range n.Rhs {
			text := in.text(value)
			if n.Tok == token.ADD_ASSIGN {
				text = in.text(n.Lhs[i]) + text
			}
			texts = append(texts, in.assign(n.Lhs[i], text))
		}
		return strings.Join(texts, "\n")
	case *ast.ExprStmt:
		return in.write(n.X)
	case *ast.BasicLit, *ast.BinaryExpr, *ast.CallExpr, *ast.CompositeLit:
		return in.text(n.(ast.Expr))
	}
	return ""
}

func (in scope) assign(variable ast.Expr, text string) string {
	if address, ok := variable.(*ast.UnaryExpr); ok {
		variable = address.X
	}
	// The limit keeps a long function from doubling a text again and again.
	if name, ok := variable.(*ast.Ident); ok {
		in.locals[name.Name] = text[max(0, len(text)-1000):]
	}
	return text
}

// write treats a call that writes to a buffer as an assignment.
func (in scope) write(statement ast.Expr) string {
	call, ok := statement.(*ast.CallExpr)
	if !ok {
		return ""
	}
	function, ok := call.Fun.(*ast.SelectorExpr)
	switch {
	case ok && function.Sel.Name == "WriteString":
		return in.assign(function.X, in.text(call))
	case ok && strings.HasPrefix(function.Sel.Name, "Fprint"):
		return in.assign(call.Args[0], in.text(call))
	}
	return ""
}

// text returns the text of an expression, with unknown for each part that it can't work out.
func (in scope) text(expression ast.Expr) string {
	switch e := expression.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(e.Value); err == nil {
			return text
		}
	case *ast.ParenExpr:
		return in.text(e.X)
	case *ast.UnaryExpr:
		return in.text(e.X)
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return in.text(e.X) + in.text(e.Y)
		}
	case *ast.Ident:
		if text, isLocal := in.locals[e.Name]; isLocal {
			return text
		}
		return in.declared(in.pkg, e.Name)
	case *ast.SelectorExpr:
		if pkg, ok := e.X.(*ast.Ident); ok {
			return in.declared(pkg.Name, e.Sel.Name)
		}
	case *ast.CompositeLit:
		if _, isList := e.Type.(*ast.ArrayType); isList {
			return strings.Join(in.texts(e.Elts), " ")
		}
	case *ast.CallExpr:
		return in.result(e)
	}
	return unknown
}

func (in scope) texts(expressions []ast.Expr) (texts []string) {
	for _, expression := range expressions {
		texts = append(texts, in.text(expression))
	}
	return texts
}

// declared returns the text of a top-level constant or variable.
func (in scope) declared(pkg, name string) string {
	return in.follow(pkg, in.values[pkg+"."+name], nil)
}

// follow returns the text of an expression in another declaration. The expression may be nil.
func (in scope) follow(pkg string, expression ast.Expr, locals map[string]string) string {
	const maxDepth = 5
	if in.depth == maxDepth {
		return unknown
	}
	return scope{sources: in.sources, pkg: pkg, locals: locals, depth: in.depth + 1}.text(expression)
}

// result returns the text that a call builds.
func (in scope) result(call *ast.CallExpr) string {
	arguments := in.texts(call.Args)
	var name string
	var receiver ast.Expr
	switch function := call.Fun.(type) {
	case *ast.Ident:
		name = function.Name
		if text, ok := in.inline(in.functions[in.pkg+"."+name], arguments); ok {
			return text
		}
	case *ast.SelectorExpr:
		name = function.Sel.Name
		receiver = function.X
	}

	switch name {
	case "Plugin":
		return in.declared("hint", "PluginName") + " " + formatted(arguments)
	case "Add", "AddEach", "AddValue", "WriteString":
		return in.text(receiver) + formatted(arguments)
	case "append", "Concat", "Sprintln", "Fprintln", "Println":
		return strings.Join(arguments, " ")
	case "Spell", "Sprint", "Fprint", "Print":
		return formatted(arguments)
	case "Join", "string":
		return formatted(arguments[:min(len(arguments), 1)])
	}
	if strings.HasSuffix(name, "f") {
		return formatted(arguments)
	}
	return unknown
}

// inline returns the result of a function, which may be nil, if it has only a return statement.
func (in scope) inline(function *ast.FuncDecl, arguments []string) (text string, ok bool) {
	if function == nil || function.Body == nil || len(function.Body.List) != 1 {
		return "", false
	}
	statement, ok := function.Body.List[0].(*ast.ReturnStmt)
	if !ok || len(statement.Results) != 1 {
		return "", false
	}

	parameters := map[string]string{}
	for _, field := range function.Type.Params.List {
		for _, name := range field.Names {
			if i := len(parameters); i < len(arguments) {
				parameters[name.Name] = arguments[i]
			}
		}
	}
	return in.follow(in.pkg, statement.Results[0], parameters), true
}

// formatVerb matches a verb of package fmt. Its group is the index of the argument, if it has one.
var formatVerb = regexp.MustCompile(`%[-+#\d.]*(?:\[(\d+)\])?[a-zA-Z]`)

// formatted joins the arguments of a call. The first one that has verbs is the format of the rest.
func formatted(arguments []string) string {
	at := slices.IndexFunc(arguments, formatVerb.MatchString)
	if at < 0 {
		return strings.Join(arguments, "")
	}

	next := at + 1
	return strings.Join(arguments[:at], "") + formatVerb.ReplaceAllStringFunc(arguments[at], func(verb string) string {
		if index, err := strconv.Atoi(formatVerb.FindStringSubmatch(verb)[1]); err == nil {
			next = at + index
		}
		next++
		if next > len(arguments) {
			return unknown
		}
		return arguments[next-1]
	})
}
