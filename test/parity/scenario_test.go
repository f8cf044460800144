package parity

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

// The files in the directory of a scenario.
const (
	scenarioFile = "scenario.yaml"
	originalFile = "original.yaml"
	oursFile     = "ours.yaml"
)

// scenario is the content of scenarioFile.
type scenario struct {
	// Difference is the subject of the row in docs/reference/differences.md that decides why oursFile applies.
	Difference string `json:"difference"`

	Driver driver `json:"driver"`
	// Args and Env are added to those of the sidecar. Env has the form KEY=value.
	Args []string `json:"args"`
	Env  []string `json:"env"`
	// Forbidden makes the sidecar run as a service account that has all permissions except these. Each entry has the
	// form "verb resource", and the verb "*" matches all verbs. Without this field, the sidecar is an administrator.
	Forbidden []string `json:"forbidden"`
	// Metrics are the names of the series that are part of the outcome.
	Metrics []string `json:"metrics"`
	// Alone keeps other scenarios from running concurrently, because external-provisioner removes finalizers even from
	// the data sources of other drivers.
	Alone bool `json:"alone"`
	// Objects exist before the sidecar starts, and so do those of the file in testdata that Include names.
	Objects []unstructured.Unstructured `json:"objects"`
	Include string                      `json:"include"`
	Steps   []step                      `json:"steps"`
	// Quiet is how long the outcome must last. Default: defaultQuiet.
	Quiet metav1.Duration `json:"quiet"`
	// Endless says that a round of calls is repeated forever, so that only two rounds are compared.
	Endless bool `json:"endless"`
}

// step does one thing. Objects are named as Kind/name.
type step struct {
	Create []unstructured.Unstructured `json:"create"`
	// Patch is a merge patch, which has the kind and the name of its object.
	Patch  *unstructured.Unstructured `json:"patch"`
	Delete string                     `json:"delete"`
	Wait   *condition                 `json:"wait"`
	// Pause gives the sidecar time to do what it must not do.
	Pause *metav1.Duration `json:"pause"`
	// Sidecar is "kill", "stop" or "start".
	Sidecar string `json:"sidecar"`
	// Answers replace those of the driver.
	Answers *[]answer `json:"answers"`
	// Forbidden replaces the scenario's list of forbidden requests.
	Forbidden *[]string `json:"forbidden"`
}

// condition is what a step waits for.
type condition struct {
	// Object has this Phase or Finalizer, or an Event with this reason.
	Object    string `json:"object,omitempty"`
	Phase     string `json:"phase,omitempty"`
	Finalizer string `json:"finalizer,omitempty"`
	Event     string `json:"event,omitempty"`
	// Gone is an object that does not exist.
	Gone string `json:"gone,omitempty"`
	// There are exactly Count objects of this Kind, or at least Count answered Calls of this method.
	Kind  string `json:"kind,omitempty"`
	Calls string `json:"calls,omitempty"`
	Count int    `json:"count,omitempty"`
}

// scenarioNames returns the names of all scenarios, in the form subject/scenario. It matches every entry, so that a
// misplaced scenario fails instead of being skipped.
func scenarioNames(t *testing.T) []string {
	names, err := fs.Glob(os.DirFS("testdata"), "*/*")
	must(t, err)
	return names
}

func pathOf(name, file string) string { return filepath.Join("testdata", name, file) }

func driverOf(namespace string) string { return namespace + ".csi.test" }

// readScenario reads a scenario that is to be played in the namespace.
func readScenario(t *testing.T, name, namespace string) scenario {
	names := strings.NewReplacer("$NS", namespace, "$DRIVER", driverOf(namespace))
	s := readYAML[scenario](t, pathOf(name, scenarioFile), names)
	if s.Include != "" {
		s.Objects = append(s.Objects, readYAML[[]unstructured.Unstructured](t, filepath.Join("testdata", s.Include), names)...)
	}
	if s.Driver.Name == "" {
		s.Driver.Name = driverOf(namespace)
	}
	steps, _ := readYAML[map[string]any](t, pathOf(name, scenarioFile), names)["steps"].([]any)
	for i, step := range steps {
		if actions, _ := step.(map[string]any); len(actions) != 1 {
			t.Fatalf("step %d of %s has %d actions: give it exactly one", i+1, name, len(actions))
		}
	}
	return s
}

func readYAML[T any](t *testing.T, path string, names *strings.Replacer) T {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	var content T
	if err := yaml.UnmarshalStrict([]byte(names.Replace(string(text))), &content); err != nil {
		t.Fatalf("%s: %v", path, err)
	}
	return content
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
