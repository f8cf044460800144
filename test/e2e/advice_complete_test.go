package e2e

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/util/sets"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// The tests of package remedy make sure that the program spells such commands nowhere else.
func TestEveryCommandOfTheProgramHasAdvice(t *testing.T) {
	t.Parallel()
	pasted := sets.New[string]()
	for _, a := range allAdvice {
		pasted.Insert(a.functions...)
	}

	spelled := sets.New[string]()
	for _, path := range must[[]string](t)(filepath.Glob(deploy.Path(t, "..", "pkg", "volume", "remedy", "*.go"))) {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		file := must[*ast.File](t)(parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments))
		for _, declaration := range file.Decls {
			function, ok := declaration.(*ast.FuncDecl)
			if !ok || !function.Name.IsExported() {
				continue
			}
			name := function.Name.Name
			if function.Recv != nil {
				name = fmt.Sprint(function.Recv.List[0].Type, ".", name)
			}
			spelled.Insert(name)
			if !strings.Contains(strings.Join(strings.Fields(function.Doc.Text()), " "), "late paste") {
				t.Errorf("the comment of remedy.%s doesn't say what a late paste does", name)
			}
		}
	}

	if !spelled.Equal(pasted) {
		t.Errorf("allAdvice lacks %v, and package remedy lacks %v", sets.List(spelled.Difference(pasted)), sets.List(pasted.Difference(spelled)))
	}
}

var (
	// writingCommand matches a command of the manual that may change something, to the end of its line or code span.
	writingCommand = regexp.MustCompile("kubectl (?:-n \\S+ )?(?:annotate|apply|create|delete|edit|label|patch|replace) [^`\n]*" +
		"|(?:kubectl csi.provisioner )?undelete (?:CLAIM|--all|\\S+ -n)[^`\n]*" +
		"|kubectl csi.provisioner (?:undelete|operations forget) [^`\n]*")
	// ofOtherObjects matches those that change no existing PV, PVC or Lease of the user. Other tests run them.
	ofOtherObjects = regexp.MustCompile(`^kubectl (?:` +
		`\w+ (?:--overwrite )?(?:storageclass|statefulset|(?:cluster)?rolebinding|deploy/)` +
		`|(?:apply|delete) (?:-n NAMESPACE )?-[fk] (?:deploy/|my-driver|second-driver|MANIFESTS|DIRECTORY)` +
		`|apply -f -$|patch --local |delete --cascade=orphan$|replace --force$|delete pv --all$)`)
)

func TestEveryCommandOfTheManualHasAdvice(t *testing.T) {
	t.Parallel()
	pasted := map[string]string{} // by page
	for _, a := range allAdvice {
		if a.page != "" {
			pasted[a.page] += manual.Command(t, a.page, a.begins, nil) + "\n"
		}
	}

	docs := os.DirFS(deploy.Path(t, "..", "docs"))
	pages := slices.Concat(must[[]string](t)(fs.Glob(docs, "*.md")), must[[]string](t)(fs.Glob(docs, "*/*.md")))
	pages = append(pages, readmePage, "../SECURITY.md", "../deploy/README.md")
	for _, page := range pages {
		for _, command := range writingCommand.FindAllString(string(deploy.ReadFile(t, "..", "docs", page)), -1) {
			if !ofOtherObjects.MatchString(command) && !strings.Contains(pasted[page], command+"\n") {
				t.Errorf("allAdvice has no row for this command of %s: %s", page, command)
			}
		}
	}
}
