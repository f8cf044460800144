package deploy

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// Object is an object in a manifest.
type Object struct {
	// File is the name of the manifest without its directory.
	File string
	// Text is the YAML of the object.
	Text []byte
	*unstructured.Unstructured
}

// Path returns the path of a directory or file below the deploy directory of the repository.
func Path(tb testing.TB, names ...string) string {
	tb.Helper()
	root, err := cluster.RepoRoot()
	if err != nil {
		tb.Fatal(err)
	}
	return filepath.Join(append([]string{root, "deploy"}, names...)...)
}

// ReadFile returns the content of a file below the deploy directory.
func ReadFile(tb testing.TB, names ...string) []byte {
	tb.Helper()
	text, err := os.ReadFile(Path(tb, names...))
	if err != nil {
		tb.Fatal(err)
	}
	return text
}

// Objects returns the objects in the manifests that match the patterns, in the order of patterns, file names and position. The test
// ends if a pattern matches no file.
func Objects(tb testing.TB, patterns ...string) []Object {
	tb.Helper()
	var objects []Object
	for _, pattern := range patterns {
		files, err := filepath.Glob(Path(tb, "kubernetes", pattern))
		if err != nil || len(files) == 0 {
			tb.Fatalf("no manifest %s: %v", pattern, err)
		}
		slices.Sort(files)
		for _, file := range files {
			if filepath.Base(file) == Kustomization {
				continue
			}
			text := ReadFile(tb, "kubernetes", filepath.Dir(pattern), filepath.Base(file))
			found, err := documents(filepath.Base(file), text)
			if err != nil {
				tb.Fatal(err)
			}
			objects = append(objects, found...)
		}
	}
	return objects
}

// Kustomization is the file for kustomize. It has no objects for the API server.
const Kustomization = "kustomization.yaml"

func documents(file string, text []byte) ([]Object, error) {
	var objects []Object
	for document := range bytes.SplitSeq(text, []byte("\n---\n")) {
		object := &unstructured.Unstructured{}
		if err := yaml.UnmarshalStrict(document, &object.Object); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		if object.GetKind() == "" || object.GetName() == "" {
			return nil, fmt.Errorf("%s: a document without kind or name", file)
		}
		objects = append(objects, Object{File: file, Text: document, Unstructured: object})
	}
	return objects, nil
}

// Decode converts an object to its Go type. The test ends if the object has unknown fields.
func Decode[T any](tb testing.TB, object Object) *T {
	tb.Helper()
	typed := new(T)
	if err := yaml.UnmarshalStrict(object.Text, typed); err != nil {
		tb.Fatalf("%s, %s %s: %v", object.File, object.GetKind(), object.GetName(), err)
	}
	return typed
}
