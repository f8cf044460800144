package provisioning

import (
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the diagram in ARCHITECTURE.md")

// nameOf returns the name of a state or an input, and "[*]" for the state nil.
func nameOf(value any) string {
	if value == nil {
		return "[*]"
	}
	return reflect.TypeOf(value).Name()
}

// diagram returns the transitions between different states as a Mermaid diagram.
func diagram() string {
	inputs := map[[2]string][]string{} // states → inputs of the transition
	for _, m := range models() {
		for i, w := range m.worlds {
			for _, e := range m.edges[i] {
				if key := [2]string{nameOf(w.state), nameOf(m.worlds[e.world].state)}; e.input != nil && key[0] != key[1] {
					inputs[key] = append(inputs[key], nameOf(e.input))
				}
			}
		}
	}
	var lines []string
	for states, names := range inputs {
		lines = append(lines, fmt.Sprintf("    %s --> %s: %s\n", states[0], states[1], strings.Join(slices.Compact(slices.Sorted(slices.Values(names))), ", ")))
	}
	slices.Sort(lines)
	return "```mermaid\nstateDiagram-v2\n" + strings.Join(lines, "") + "```\n"
}

// The diagram in ARCHITECTURE.md has the transitions of Step.
func TestDiagram(t *testing.T) {
	t.Parallel()
	const path = "../../ARCHITECTURE.md"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := diagram()
	if strings.Contains(string(text), want) {
		return
	}
	begin := strings.Index(string(text), "```mermaid\nstateDiagram-v2\n")
	if begin < 0 {
		t.Fatalf("%s has no state diagram:\n%s", path, want)
	}
	if !*update {
		t.Fatalf("the diagram in %s is out of date; write it with -update:\n%s", path, want)
	}
	end := begin + strings.Index(string(text[begin+3:]), "```\n") + 3 + len("```\n")
	if err := os.WriteFile(path, []byte(string(text[:begin])+want+string(text[end:])), 0o644); err != nil { //nolint:gosec // a document
		t.Fatal(err)
	}
}
