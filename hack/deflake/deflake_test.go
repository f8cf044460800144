package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/csi-sidecars/external-provisioner/hack/testsource"
)

func TestChangedTests(t *testing.T) {
	t.Parallel()
	const earlier = `package p
var table = []int{1, 2}
var _ = 1
type world struct{}
func (world) wait() { sleep(1) }
func start() world { return world{} }
func settle() { start().wait() }
func TestMain(m *testing.M) { m.Run() }
func TestA(t *testing.T) { settle() }
func TestB(t *testing.T) { start(); for _, n := range table { use(n) } }
func TestC(t *testing.T) { start() }
func TestD(t *testing.T) { start() }
func TestE(t *testing.T) { start(); t.Log("a b") }
`
	parse := func(source string) testsource.Declarations {
		all := testsource.Declarations{}
		if err := all.Add("p_test.go", source); err != nil {
			t.Fatal(err)
		}
		return all
	}
	const last = "func TestE"
	for name, tc := range map[string]struct{ old, new, want string }{
		"nothing":                     {"", "", ""},
		"a comment":                   {"{ settle() }", "{ /* why */ settle() }", ""},
		"line breaks":                 {"{1, 2}", "{\n1,\n2,\n}", ""},
		"a removed test":              {"func TestD(t *testing.T) { start() }", "", ""},
		"a blank variable":            {"_ = 1", "_ = 2", ""},
		"TestMain":                    {"m.Run()", "os.Exit(m.Run())", ""},
		"a body":                      {"{ settle() }", "{ settle(); settle() }", "TestA"},
		"spaces in a string":          {`"a b"`, `"a  b"`, "TestE"},
		"new tests of each kind":      {last, "func Test() {}\nfunc FuzzF() {}\nfunc Example_x() {}\n" + last, "Example_x FuzzF Test"},
		"what is no test":             {last, "func Testify() {}\nfunc BenchmarkB() {}\nfunc (world) TestM() {}\n" + last, ""},
		"a table":                     {"{1, 2}", "{1, 2, 3}", "TestB"},
		"a method behind a helper":    {"sleep(1)", "sleep(2)", "TestA"},
		"a helper that all tests use": {"return world{}", "return *new(world)", "TestB TestC TestD"},
	} {
		current := strings.Replace(earlier, tc.old, tc.new, 1)
		if current == earlier && tc.old != "" {
			t.Fatalf("%s: the source lacks %q", name, tc.old)
		}
		if got := strings.Join(changedTests(parse(earlier), parse(current)), " "); got != tc.want {
			t.Errorf("%s: %q, want %q", name, got, tc.want)
		}
	}
}

// checkout writes test files to a module. Each source gets a package clause, unless it begins with a comment.
func checkout(t *testing.T, root string, sources map[string]string) {
	t.Helper()
	sources["go.mod"] = "// A module for tests.\nmodule example.com/m\n\ngo 1.21\n"
	for name, source := range sources {
		if !strings.HasPrefix(source, "//") {
			source = "package p\n" + source
		}
		file := filepath.Join(root, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o750); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(source), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSuitesOfACheckout(t *testing.T) {
	t.Parallel()
	r := repository{root: t.TempDir(), goTool: "go"}
	checkout(t, r.root, map[string]string{
		"a/a_test.go": "func TestMoved() {}\nfunc TestEdited() {}", "same/s_test.go": "func TestSame() {}", "none/n.go": "",
	})
	git := func(args ...string) string {
		out, err := r.output("git", args...)
		if err != nil {
			t.Fatal(err)
		}
		return strings.TrimSpace(out)
	}
	git("init")
	git("add", ".")
	revision := git("write-tree")
	checkout(t, r.root, map[string]string{
		"a/a_test.go": "func TestEdited() { more() }", "a/b_test.go": "func TestMoved() {}", "new/n_test.go": "func TestNew() {}",
		"same/tag_test.go":    "//go:build other\n\npackage p\nfunc TestExcluded() {}",
		"test/node/n_test.go": "func TestNeedsRoot() {}",
	})
	for since, want := range map[string][]suite{
		revision: {{"a", []string{"TestEdited"}}, {"new", []string{"TestNew"}}},
		"":       {{"a", []string{"TestEdited", "TestMoved"}}, {"new", []string{"TestNew"}}, {"same", []string{"TestSame"}}},
	} {
		got, err := r.suites(since, []string{"./..."})
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(suite{})); err != nil || diff != "" {
			t.Errorf("since %q: error %v, suites (-want +got):\n%s", since, err, diff)
		}
	}
	if _, err := r.suites("typo", []string{"./..."}); err == nil || !strings.Contains(err.Error(), "SINCE") {
		t.Errorf("an unknown revision: %v", err)
	}
}

func TestSuitesWithAControlPlaneAreRepeatedLessOften(t *testing.T) {
	t.Parallel()
	r := runner{count: 20, slowCount: 3}
	for dir, want := range map[string]int{"pkg/cluster": 20, "test/memdriver": 20, "test/util/cluster": 3, "test/e2e": 3} {
		if got := r.countOf(suite{dir: dir}); got != want {
			t.Errorf("%s is repeated %d times, want %d", dir, got, want)
		}
	}
}

func TestAFlakyTestIsNamedWithItsLog(t *testing.T) {
	goTool, err := exec.LookPath("go")
	if err != nil {
		t.Fatal(err)
	}
	t.Chdir(t.TempDir())
	checkout(t, ".", map[string]string{"a/a_test.go": `import ("os"; "testing")
func TestFirstRunFails(t *testing.T) { if os.Mkdir("ran", 0o700) == nil { t.Error("the reason") } }
func TestSkips(t *testing.T) { t.Skip() }
func TestNotChosen(t *testing.T) { t.Fail() }`})
	var out strings.Builder
	r := runner{out: &out, goTool: goTool, dir: "out", count: 3, jobs: 2}
	if err := r.repeatAll([]suite{{"a", []string{"TestFirstRunFails", "TestSkips"}}}); err == nil {
		t.Error("no error")
	}
	logs, _ := filepath.Glob("out/*")
	if len(logs) != 1 {
		t.Fatalf("files %v, want one log\n%s", logs, &out)
	}
	log, _ := os.ReadFile(logs[0])
	for _, want := range []string{"2 of 3 runs passed", "failed in 1: TestFirstRunFails", logs[0], "skipped in 3: TestSkips", "the reason", "-test.shuffle"} {
		if !strings.Contains(out.String()+string(log), want) {
			t.Errorf("summary and log lack %q:\n%s%s", want, &out, log)
		}
	}
}
