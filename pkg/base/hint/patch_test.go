package hint

import (
	"encoding/json"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"k8s.io/apimachinery/pkg/util/yaml"
)

// patchWith returns a patch that has the value both on its own and in an object.
func patchWith(t *testing.T, value string) string {
	t.Helper()
	quoted, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	const template = `[{"op":"test","path":"/a~1b.c-d","value":VALUE},{"op":"test","path":"/b","value":null},` +
		`{"op":"add","path":"/b","value":{"name":VALUE}}]`
	return strings.ReplaceAll(template, "VALUE", string(quoted))
}

// lastArgument returns what a POSIX shell makes of the last word of the arguments.
func lastArgument(t *testing.T, arguments string) string {
	t.Helper()
	const printLast = `last() { shift $(($# - 1)); printf %s "$1"; }; last `
	output, err := exec.CommandContext(t.Context(), "sh", "-c", printLast+arguments).Output()
	if err != nil {
		t.Fatalf("%s: %v", arguments, err)
	}
	return string(output)
}

// decodeAsKubectl returns the operations that kubectl patch sends for its argument.
func decodeAsKubectl(t *testing.T, patch string) []map[string]any {
	t.Helper()
	asJSON, err := yaml.ToJSON([]byte(patch))
	if err != nil {
		t.Fatalf("%s: %v", patch, err)
	}
	var operations []map[string]any
	if err := json.Unmarshal(asJSON, &operations); err != nil {
		t.Fatalf("%s: %v", patch, err)
	}
	return operations
}

var (
	// plainValues include those that YAML takes for something other than a string unless they are quoted.
	plainValues = []string{"data-0.a", "", "no", "y", "null", "~", "007", "1e3", "0x1f", "12345", "2027-01-04", "op", "path"}
	// unusualValues have a character that some shell expands in double quotes, or that delimits YAML.
	unusualValues = []string{"%PATH%", "a!b", "$HOME", "`true`", `a\b`, `a"b`, "a'b", "a\u201db", "a\nb", "a,b", `"op":"a"`}
)

func TestPatchIsYAMLInDoubleQuotes(t *testing.T) {
	t.Parallel()
	const template = ` --type=json -p "[{op: test, path: /a~1b.c-d, value: 'VALUE'}, {op: test, path: /b, value: null}, ` +
		`{op: add, path: /b, value: {name: 'VALUE'}}]"`
	for _, value := range plainValues {
		got := Line{}.AddJSONPatch(patchWith(t, value)).text
		if want := strings.ReplaceAll(template, "VALUE", value); got != want {
			t.Errorf("got%s, want%s", got, want)
		}
	}
}

func TestUnusualPatchRemainsJSON(t *testing.T) {
	t.Parallel()
	for _, value := range unusualValues {
		patch := patchWith(t, value)
		if got := lastArgument(t, Line{}.AddJSONPatch(patch).text); got != patch {
			t.Errorf("kubectl gets %s, want %s", got, patch)
		}
	}
}

func TestYAMLPatchKeepsItsMeaning(t *testing.T) {
	t.Parallel()
	for _, value := range plainValues {
		patch := patchWith(t, value)
		pasted := lastArgument(t, Line{}.AddJSONPatch(patch).text)
		if diff := cmp.Diff(decodeAsKubectl(t, patch), decodeAsKubectl(t, pasted)); diff != "" {
			t.Errorf("the patch with %q has changed (-want +got):\n%s", value, diff)
		}
	}
}
