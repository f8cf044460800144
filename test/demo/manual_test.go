package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/await"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/manual"
)

// terminal is a reader's second terminal, at the top of a repository in which `make demo KEEP=1` runs.
type terminal struct {
	t   *testing.T
	dir string
}

// startPlayground starts a fresh demo with the argument that `make demo KEEP=1` gives it, and waits for the line that the
// quickstart tells its readers to wait for.
func startPlayground(t *testing.T) *terminal {
	t.Helper()
	term := &terminal{t: t, dir: t.TempDir()}
	programs := buildPrograms(t)
	links := map[string]string{"deploy": deploy.Path(t)}
	for _, name := range []string{"csi-provisioner", "cluster", "memdriver"} {
		links[filepath.Join("bin", name)] = filepath.Join(programs, name)
	}
	if err := os.Mkdir(filepath.Join(term.dir, "bin"), 0o700); err != nil {
		t.Fatal(err)
	}
	for name, target := range links {
		if err := os.Symlink(target, filepath.Join(term.dir, name)); err != nil {
			t.Fatal(err)
		}
	}
	demo, err := cluster.StartProcess(cluster.Command{
		Name: "demo", Path: filepath.Join(programs, "demo"), LogFile: filepath.Join(term.dir, "demo.log"),
		Args: []string{"--keep", "--bin=" + filepath.Join(term.dir, "bin")},
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if code := demo.Stop(await.Patience); code != 0 || t.Failed() {
			t.Errorf("the demo has ended with %d:\n%s", code, demo.Log())
		}
	})
	invitation := manual.Command(t, "quickstart.md", "To follow ", nil)
	term.await("the demo prints "+invitation, func() bool { return strings.Contains(demo.Log(), invitation) || !demo.Running() })
	return term
}

// run runs a command. Variables keep their values for the next one.
func (term *terminal) run(command string) (output string, err error) {
	shell := exec.CommandContext(term.t.Context(), "sh", "-a", "-c",
		"if [ -f variables ]; then . ./variables; fi\n"+command+"\ncode=$?; export -p >variables; exit $code")
	shell.Dir = term.dir
	// Until the demo's kubeconfig is set, there is none.
	shell.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + term.dir, "GORACE=" + os.Getenv("GORACE")}
	out, err := shell.CombinedOutput()
	return string(out), err
}

func (term *terminal) mustRun(command string) string {
	term.t.Helper()
	output, err := term.run(command)
	if err != nil {
		term.t.Fatalf("$ %s\n%s%v", command, output, err)
	}
	return output
}

func (term *terminal) await(what string, done func() bool) {
	term.t.Helper()
	await.Until(term.t, what, func() bool {
		if done() {
			return true
		}
		time.Sleep(time.Second) // Each attempt may start several programs.
		return false
	})
}

// onlyLooks matches the commands that a reader would repeat until they show what the page does.
var onlyLooks = regexp.MustCompile(`^kubectl (get|csi-provisioner (status|explain|audit|deleted))\b`)

// follow runs a step, and fails the test unless it prints what the page shows.
func (term *terminal) follow(step manual.Step, outputs *manual.Outputs) {
	term.t.Helper()
	var output string
	defer func() { term.t.Logf("$ %s\n%s", step.Command, output) }()
	if onlyLooks.MatchString(step.Command) {
		term.await("the output is:\n"+step.Output, func() bool {
			output, _ = term.run(step.Command) // The exit code is 1 if something is stuck.
			return outputs.Match(step, output)
		})
	} else if output = term.mustRun(step.Command); !outputs.Match(step, output) {
		term.t.Fatalf("want the output:\n%s", step.Output)
	}
}

func TestManualQuickstart(t *testing.T) {
	t.Parallel()
	if got := manual.Blocks(t, "quickstart.md", "sh"); len(got) != 1 || got[0] != "make demo KEEP=1\n" {
		t.Fatalf("the quickstart has commands that this test does not run: %q", got)
	}
	term := startPlayground(t)
	var outputs manual.Outputs
	for _, step := range manual.Session(t, "quickstart.md") {
		term.follow(step, &outputs)
	}
}

// The commands of docs/volumes.md apply all examples, and each claim of these gets a volume.
func TestManualExamples(t *testing.T) {
	t.Parallel()
	commands := strings.Join(manual.Blocks(t, "volumes.md", "sh"), "")
	files, err := os.ReadDir(deploy.Path(t, "examples"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		if !strings.Contains(commands, "-f deploy/examples/"+file.Name()) {
			t.Errorf("the page does not apply %s", file.Name())
		}
	}
	term := startPlayground(t)
	term.mustRun(manual.Session(t, "quickstart.md")[0].Command)
	claims := "block clone data fast job-scratch private restored borrowed"
	if !strings.Contains(term.mustRun("kubectl api-resources --api-group=storage.k8s.io"), "VolumeAttributesClass") {
		t.Log("SKIPPED: attributes.yaml, which needs Kubernetes 1.34")
		commands = regexp.MustCompile(`.*attributes\.yaml.*\n`).ReplaceAllString(commands, "")
		claims = strings.Replace(claims, " fast", "", 1)
	}
	for command := range strings.Lines(commands) {
		t.Logf("$ %s%s", command, term.mustRun(command))
		if strings.Contains(command, "namespaces.yaml") { // A pod needs the service account, which follows its namespace.
			term.follow(manual.Step{Command: "kubectl get serviceaccounts -n team-a -o name", Output: "serviceaccount/default"}, &manual.Outputs{})
		}
	}
	term.follow(manual.Step{
		Command: `kubectl get pvc -A --field-selector=metadata.namespace!=default -o jsonpath='{.items[?(@.status.phase=="Bound")].metadata.name}'`,
		Output:  claims,
	}, &manual.Outputs{})
}
