package deploy_test

import (
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

// filesThatNeedAMap is the number of source files from which a package's doc.go must name them all.
const filesThatNeedAMap = 10

// goFileMention matches the name of a Go file, alone or with some of its directories.
var goFileMention = regexp.MustCompile(`[\w/*]+\.go\b`)

func TestPackageMapsNameExistingFiles(t *testing.T) {
	t.Parallel()
	files := goFiles(t)
	for name, text := range files {
		if path.Base(name) != "doc.go" {
			continue
		}

		for _, mention := range goFileMention.FindAllString(text, -1) {
			if !isFileOf(files, path.Dir(name), mention) {
				t.Errorf("%s names %s, which does not exist", name, mention)
			}
		}
	}
}

func TestPackageMapsAreComplete(t *testing.T) {
	t.Parallel()
	files := goFiles(t)
	sources := map[string][]string{}
	for name := range files {
		if !strings.HasSuffix(name, "_test.go") {
			sources[path.Dir(name)] = append(sources[path.Dir(name)], path.Base(name))
		}
	}

	maps.DeleteFunc(sources, func(_ string, names []string) bool { return len(names) < filesThatNeedAMap })
	if len(sources) == 0 {
		t.Fatal("no package is large enough to need a map")
	}

	for dir, names := range sources {
		doc := path.Join(dir, "doc.go")
		mentions := goFileMention.FindAllString(files[doc], -1)
		for _, name := range names {
			if name != "doc.go" && !slices.Contains(mentions, name) {
				t.Errorf("the map in %s does not name %s", doc, name)
			}
		}
	}
}

// goFiles returns the text of each Go file of the repository, by its path below the root.
func goFiles(t *testing.T) map[string]string {
	t.Helper()
	root, err := cluster.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	return filesBelow(t, root, ".go")
}

// isFileOf reports whether a mention in the package at dir names one of the files. A bare name must
// be a file of that package, whereas a name with directories can end the path of any file.
func isFileOf(files map[string]string, dir, mention string) bool {
	if !strings.Contains(mention, "/") {
		_, exists := files[path.Join(dir, mention)]
		return exists
	}

	for name := range files {
		if strings.HasSuffix("/"+name, "/"+mention) {
			return true
		}
	}
	return false
}
