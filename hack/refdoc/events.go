package main

import (
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"go/types"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// event is an event as the source makes it. The message has … for each variable part.
type event struct{ Reason, Type, Message string }

// normalMeanings explain the Normal events, by reason. Warnings are explained in warningsFile.
var normalMeanings = map[string]string{
	"EarlierVolumeKept":     "The PVC was bound while another volume of its name is still waiting, so you can [get that data back](../deletion.md).",
	"Provisioning":          "An attempt begins or continues, or the PVC is left to a populator.",
	"ProvisioningSucceeded": "The volume and its PersistentVolume exist.",
	"VolumeDelete":          "A deletion [waits](../troubleshooting.md#pv-is-stuck-in-released-or-terminating), for example for its delay or a detach.",
	"VolumeKept":            "Another PersistentVolume has the volume. No action is needed.",
	"VolumeRebound":         "The PVC is bound to the volume of an earlier PVC of its name.",
	"WaitForEarlierVolume":  "kube-controller-manager has not released or bound that volume for 5 s.",
	"WaitForDeletion":       "The PVC will get the directory or the handle of an earlier volume, which the driver is still deleting.",
	"WaitForSourceNode":     "In node deployment, the node that has the source of a clone or restore has not taken the PVC for 10 s.",
}

// eventsPage returns the page of events. It finds literals of provisioning.Event, and calls of Event and Eventf of a recorder. A reason that
// cannot be resolved to a constant is an error.
func eventsPage(root string) (string, error) {
	folders, err := foldersBelow(filepath.Join(root, "pkg", "controllers"))
	if err != nil {
		return "", err
	}
	folders = append(folders, filepath.Join(root, "pkg", "provisioning"))
	shared, err := sharedConstants(root)
	if err != nil {
		return "", err
	}

	var events []event
	for _, folder := range folders {
		files, err := parseFolder(folder)
		if err != nil {
			return "", err
		}
		known := maps.Clone(shared)
		constantsWith(files, known)
		for _, file := range files {
			found, err := eventsOf(file, known)
			if err != nil {
				return "", fmt.Errorf("%s: %w", folder, err)
			}
			events = append(events, found...)
		}
	}

	meanings, err := warningMeanings(root, shared)
	if err != nil {
		return "", err
	}
	for reason, meaning := range normalMeanings {
		meanings[reason+" Normal"] = meaning
	}

	rows, err := eventRows(events, meanings)
	return "# Events\n\n" + generated +
		"Reasons are API. `…` stands for a variable part; alone, it is the text of an error, for example of the driver.\n\n" +
		"| Reason | Type | Meaning | Messages begin with |\n|---|---|---|---|\n" + rows, err
}

// sharedConstants returns the reasons and phrases that the sidecar shares with the plugin, by their
// qualified names.
func sharedConstants(root string) (map[string]string, error) {
	shared := map[string]string{}
	for _, pkg := range []string{"wellknown", "hint"} {
		files, err := parseFolder(filepath.Join(root, "pkg", "base", pkg))
		if err != nil {
			return nil, err
		}
		for _, c := range constantsOf(files) {
			shared[pkg+"."+c.name] = c.value
		}
	}
	return shared, nil
}

// firstClause matches enough of a message to recognize it. The rest is its cause and the way out.
var firstClause = regexp.MustCompile(`^.*?([.:;] |, (so|which) |$)`)

// eventRows returns a table row for each reason and type. An event without a meaning is an error, and so is the reverse.
func eventRows(events []event, meaningOf map[string]string) (string, error) {
	messages := map[string][]string{}
	for _, e := range events {
		key, match := e.Reason+" "+e.Type, firstClause.FindStringSubmatch(cell(e.Message))
		messages[key] = append(messages[key], strings.TrimSuffix(match[0], match[1]))
	}
	found, explained := slices.Sorted(maps.Keys(messages)), slices.Sorted(maps.Keys(meaningOf))
	if !slices.Equal(found, explained) {
		return "", fmt.Errorf("the source has the events %q, but hack/refdoc/events.go and %s explain %q",
			found, warningsFile, explained)
	}
	var b strings.Builder
	for _, key := range found {
		reason, kind, _ := strings.Cut(key, " ")
		slices.Sort(messages[key])
		fmt.Fprintf(&b, "| `%s` | %s | %s | %s |\n", reason, kind, meaningOf[key], strings.Join(slices.Compact(messages[key]), "<br>"))
	}
	return b.String(), nil
}

// eventsOf returns the events in a file.
func eventsOf(file *ast.File, known map[string]string) ([]event, error) {
	var events []event
	var errs []error
	for _, decl := range file.Decls {
		function, ok := decl.(*ast.FuncDecl)
		if !ok || function.Body == nil {
			continue
		}
		ast.Inspect(function.Body, func(node ast.Node) bool {
			kind, reason, message := eventAt(node)
			if kind == nil {
				return true
			}
			reasons := textsOf(reason, function.Body, known)
			if len(reasons) == 0 {
				errs = append(errs, fmt.Errorf("cannot resolve the reason of an event in %s", function.Name.Name))
			}
			for _, r := range reasons {
				events = append(events, event{r, kind.Sel.Name[len("EventType"):], template(message, function.Body, known)})
			}
			return true
		})
	}
	return events, errors.Join(errs...)
}

// eventAt returns type, reason and message of the event that node creates. kind is nil if it creates none.
func eventAt(node ast.Node) (kind *ast.SelectorExpr, reason, message ast.Expr) {
	switch n := node.(type) {
	case *ast.CompositeLit:
		if name := types.ExprString(n.Type); name == "Event" || name == "provisioning.Event" {
			fields := fieldsOf(n)
			return eventType(fields["Type"]), fields["Reason"], fields["Message"]
		}
	case *ast.CallExpr:
		if method, ok := n.Fun.(*ast.SelectorExpr); ok && (method.Sel.Name == "Event" || method.Sel.Name == "Eventf") && len(n.Args) >= 4 {
			return eventType(n.Args[1]), n.Args[2], n.Args[3]
		}
	}
	return nil, nil, nil
}

// fieldsOf returns the values of a struct literal by field.
func fieldsOf(literal *ast.CompositeLit) map[string]ast.Expr {
	fields := map[string]ast.Expr{}
	for _, element := range literal.Elts {
		if field, ok := element.(*ast.KeyValueExpr); ok {
			if name, ok := field.Key.(*ast.Ident); ok {
				fields[name.Name] = field.Value
			}
		}
	}
	return fields
}

// eventType returns a selector such as corev1.EventTypeWarning, nil for anything else.
func eventType(expr ast.Expr) *ast.SelectorExpr {
	if selector, ok := expr.(*ast.SelectorExpr); ok && strings.HasPrefix(selector.Sel.Name, "EventType") {
		return selector
	}
	return nil
}

// textsOf returns the possible values of a string expression: its own, or those that body assigns to a local variable.
func textsOf(expr ast.Expr, body *ast.BlockStmt, known map[string]string) []string {
	if text, ok := stringOf(expr, known); ok {
		return []string{text}
	}
	var texts []string
	for _, value := range assignedTo(expr, body) {
		if text, ok := stringOf(value, known); ok {
			texts = append(texts, text)
		}
	}
	return texts
}

// assignedTo returns the values that body assigns to a local variable, none if expr is not one.
func assignedTo(expr ast.Expr, body *ast.BlockStmt) []ast.Expr {
	variable, ok := expr.(*ast.Ident)
	if !ok {
		return nil
	}
	var values []ast.Expr
	ast.Inspect(body, func(node ast.Node) bool {
		assign, ok := node.(*ast.AssignStmt)
		if !ok || len(assign.Lhs) != len(assign.Rhs) || assign.Tok == token.ADD_ASSIGN {
			return true
		}
		for i, left := range assign.Lhs {
			if name, ok := left.(*ast.Ident); ok && name.Name == variable.Name {
				values = append(values, assign.Rhs[i])
			}
		}
		return true
	})
	return values
}

var verb = regexp.MustCompile(`%[+#]?[a-z]`)

// template returns the message of an event with … for each value.
func template(expr ast.Expr, body *ast.BlockStmt, known map[string]string) string {
	if call, ok := expr.(*ast.CallExpr); ok && len(call.Args) > 0 {
		expr = call.Args[0]
	}
	if text, ok := stringOf(expr, known); ok {
		return verb.ReplaceAllString(text, "…")
	}
	if sum, ok := expr.(*ast.BinaryExpr); ok && sum.Op == token.ADD {
		return template(sum.X, body, known) + template(sum.Y, body, known)
	}
	if values := assignedTo(expr, body); len(values) > 0 {
		return template(values[0], body, known)
	}
	return "…"
}
