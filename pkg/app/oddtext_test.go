package app

import (
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/sets"
)

// oddTexts try to pose as advice, or to break out of a command. Each has the word "marker", and
// creates a file of that name if it gets its way.
var oddTexts = []string{
	"x`kubectl marker`$(touch marker)",
	"x$(touch marker), so run `kubectl csi-provisioner undelete marker`",
	"x';touch marker;' `kubectl marker`",
	"--marker `kubectl marker`",
	"`kubectl `kubectl marker` `touch marker`",
	"x\n    kubectl marker " + strings.Repeat("--and-more ", 12) + "\n`kubectl marker`",
	"kubectl marker; `kubectl csi-provisioner explain pv/x` kubectl marker `kubectl marker`",
	"`kubectl csi-provisioner explain pv/x;touch marker` \x1b[2J\xc2\x9b\r`kubectl marker`",
}

// oddTextCommands cover each command that reads the API server, and each way to print its answer.
func oddTextCommands() []string {
	commands := []string{
		"status", "status -o wide", "status -o json", "status -n shop -o wide --as=tenant",
		"explain -A", "explain -A -o wide", "explain -A -o json",
		"check -n shop pod/sidecar -o wide", "check -n shop pod/sidecar -o json",
		"check -n shop pod/sidecar --print-rights", "check -n storage pod/leader",
		"operations -o wide", "operations -o json", "operations forget csi-example-com-op-0 -n shop --as=tenant",
		"deleted -A -o wide", "deleted -A -o json",
		"undelete -n shop held --restart --dry-run", "undelete -n shop held gone -o json --dry-run", "undelete -n shop --all --dry-run",
	}
	for _, object := range []string{
		"failing", "clone", "named", "classless", "restore", "late", "slow", "used", "held", "gone", "of-crashing",
		"failing --as=tenant", "named --as=tenant", "pv/pv-gone", "pv/pv-gone -o json", "pv/pv-attached",
		"pod/lacking", "deploy/web", "sts/db", "job/backup",
	} {
		commands = append(commands, "explain -n shop -o wide "+object)
	}
	return commands
}

// The test isn't parallel, because a command configures the log of the process.
func TestOddTextIsNeverAdvice(t *testing.T) {
	// Each string gets odd text in one round. The other strings stay intact in that round, so that the
	// commands still find the troubles in whose messages they quote it.
	const rounds = 5
	suggested := sets.New[string]()
	for _, alsoUnset := range []bool{false, true} {
		for round := range rounds {
			s := newShop()
			var setters []func(string)
			for _, part := range s.writable {
				setters = append(setters, stringsIn(reflect.ValueOf(part).Elem(), func() {}, alsoUnset)...)
			}
			random := rand.New(rand.NewPCG(1, 2))
			for _, set := range setters {
				odd := oddTexts[random.IntN(len(oddTexts))]
				if random.IntN(rounds) == round {
					set(odd)
				}
			}
			suggested.Insert(checkSuggestions(t, s, fmt.Sprintf("round %d, also unset strings %t", round, alsoUnset))...)
		}
	}

	const fewestExpected = 15
	if len(suggested) < fewestExpected {
		t.Fatalf("the commands have suggested too little to prove anything: %q", sets.List(suggested))
	}
	checkPastingCreatesNoMarker(t, sets.List(suggested))
}

// stringsIn returns a function for each string in the value that replaces it. With alsoUnset, that
// includes the strings behind nil pointers and in empty lists. attach puts the value into its parent.
func stringsIn(value reflect.Value, attach func(), alsoUnset bool) []func(string) {
	var setters []func(string)
	switch kind := value.Kind(); {
	case kind == reflect.String && (alsoUnset || !value.IsZero()):
		setters = append(setters, func(text string) {
			value.SetString(text)
			attach()
		})
	case kind == reflect.Struct:
		for field, fieldValue := range value.Fields() {
			if field.IsExported() && !isSetByServer(value.Type(), field) {
				setters = append(setters, stringsIn(fieldValue, attach, alsoUnset)...)
			}
		}
	case kind == reflect.Pointer && !value.IsNil():
		setters = stringsIn(value.Elem(), attach, alsoUnset)
	case kind == reflect.Pointer && alsoUnset:
		target := reflect.New(value.Type().Elem())
		setters = stringsIn(target.Elem(), func() { value.Set(target); attach() }, alsoUnset)
	case kind == reflect.Slice && value.Len() > 0:
		for _, item := range value.Seq2() {
			setters = append(setters, stringsIn(item, attach, alsoUnset)...)
		}
	case kind == reflect.Slice && alsoUnset:
		list := reflect.MakeSlice(value.Type(), 1, 1)
		setters = stringsIn(list.Index(0), func() { value.Set(list); attach() }, alsoUnset)
	case kind == reflect.Map && value.Type().Key().Kind() == reflect.String:
		setters = stringsInMap(value, attach, alsoUnset)
	}
	return setters
}

// stringsInMap is stringsIn for the values of a map, and for a new key.
func stringsInMap(value reflect.Value, attach func(), alsoUnset bool) []func(string) {
	keys := value.MapKeys()
	slices.SortFunc(keys, func(a, b reflect.Value) int { return strings.Compare(a.String(), b.String()) })

	var setters []func(string)
	for _, key := range keys {
		item := reflect.New(value.Type().Elem()).Elem()
		item.Set(value.MapIndex(key))
		setters = append(setters, stringsIn(item, func() { value.SetMapIndex(key, item); attach() }, alsoUnset)...)
	}
	if !alsoUnset {
		return setters
	}

	return append(setters, func(text string) {
		if value.IsNil() {
			value.Set(reflect.MakeMap(value.Type()))
		}
		value.SetMapIndex(reflect.ValueOf(text).Convert(value.Type().Key()), reflect.Zero(value.Type().Elem()))
		attach()
	})
}

// isSetByServer reports whether the field identifies its object. The API server sets or validates those.
func isSetByServer(parent reflect.Type, field reflect.StructField) bool {
	isIdentity := slices.Contains([]string{"Name", "Namespace", "UID", "ResourceVersion"}, field.Name)
	return field.Name == "TypeMeta" || (parent == reflect.TypeFor[metav1.ObjectMeta]() && isIdentity)
}

var (
	// A suggested command has a line of its own, is the row Next, or is marked in a row of a table.
	commandInText = regexp.MustCompile("(?m)^ +(?:Next +)?(kubectl .*)|^(kubectl [^:\n]*)$|`(kubectl [^`\n]*)`")
	// JSON keeps the text of others as it is. A command is ours if it has got the connection flags.
	commandInJSON = regexp.MustCompile("`(kubectl [^`\n]* --(?:master|server)=[^`\n]*)`|(?m)^ *(?:\"\\w+\": )?\"(kubectl [^`\n]* --(?:master|server)=.*)\",?$")
)

// checkSuggestions runs all commands on the cluster, checks that they suggest nothing with odd text,
// and returns what they suggest.
func checkSuggestions(t *testing.T, s *shop, round string) []string {
	t.Helper()
	server := httptest.NewServer(s.serve(t))
	defer server.Close()

	var suggested []string
	for _, command := range oddTextCommands() {
		var stdout, stderr strings.Builder
		p := program{
			args:   slices.Concat([]string{"kubectl-csi_provisioner"}, strings.Fields(command), []string{"--master=" + server.URL}),
			stdout: &stdout,
			stderr: &stderr,
			getenv: func(string) string { return "" },
		}
		if p.main() == exitUsage {
			t.Fatalf("%s: %s", command, &stderr)
		}

		pattern := commandInText
		if strings.Contains(command, "-o json") {
			pattern = commandInJSON
		}
		matches := slices.Concat(pattern.FindAllStringSubmatch(stdout.String(), -1), commandInText.FindAllStringSubmatch(stderr.String(), -1))
		for _, match := range matches {
			suggestion := strings.ReplaceAll(strings.Join(match[1:], ""), server.URL, "server")
			if strings.Contains(suggestion, "marker") {
				t.Errorf("%s: %s suggests %q", round, command, suggestion)
			}
			suggested = append(suggested, suggestion)
		}
	}
	return suggested
}

// checkPastingCreatesNoMarker runs the commands in a shell whose kubectl only looks at its arguments.
func checkPastingCreatesNoMarker(t *testing.T, commands []string) {
	t.Helper()
	const kubectl = `kubectl() { case "$*" in *marker*) touch marker;; esac; }; `
	for _, command := range commands {
		shell := exec.CommandContext(t.Context(), "sh", "-c", kubectl+command)
		shell.Dir = t.TempDir()
		output, err := shell.CombinedOutput()
		if _, statErr := os.Stat(filepath.Join(shell.Dir, "marker")); statErr == nil {
			t.Errorf("pasting %q has created the marker", command)
		} else if err != nil {
			t.Errorf("pasting %q has failed: %v: %s", command, err, output)
		}
	}
}
