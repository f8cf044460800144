package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// The packages that need more than their test binary.
var (
	// withSidecar get one sidecar for all repetitions, and panic if a cached object is changed in place.
	withSidecar = []string{"test/chaos", "test/duel", "test/e2e", "test/integration", "test/parity"}
	// slow start a control plane or build the sidecar, and so are repeated less often.
	slow = append([]string{"test/artifact", "test/util/cluster", "test/demo", "test/drivertest"}, withSidecar...)
	// alone run one repetition at a time: on a starved machine the sidecar rightly gives up its lease.
	alone = []string{"test/chaos"}
)

// verdict matches the line with which go test ends a test that has not passed. Of subtests only failures count.
var verdict = regexp.MustCompile(`(?m)^(?:--- (SKIP)| *--- (FAIL)): (\S+)`)

// runner repeats tests. Each repetition is a process of its own, and so has its own order and control plane.
type runner struct {
	out         io.Writer
	goTool      string
	dir         string // for binaries, and the logs of failed repetitions
	count, jobs int
	slowCount   int // replaces count for the slow packages
	race        bool
}

// repetition is the result of one run of a suite.
type repetition struct {
	log string
	// failed and skipped have names of tests. A failure outside of a test, such as a timeout, has its error for a name.
	failed, skipped []string
}

// repeatAll repeats one suite after the other, and prints the summary of each.
func (r runner) repeatAll(suites []suite) (err error) {
	if r.dir, err = filepath.Abs(r.dir); err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(r.dir), os.MkdirAll(r.dir, 0o750)); err != nil {
		return err
	}
	var failed []string
	for _, s := range suites {
		began := time.Now()
		repetitions, err := r.repeat(s)
		if err != nil {
			fmt.Fprintf(r.out, "FAIL  %s: %v\n", s.dir, err)
		}
		if err != nil || !summarize(r.out, s, repetitions, time.Since(began)) {
			failed = append(failed, s.dir)
		}
	}
	if len(failed) > 0 {
		return fmt.Errorf("tests have failed in %s", strings.Join(failed, ", "))
	}
	return nil
}

func (r runner) repeat(s suite) ([]repetition, error) {
	binary := filepath.Join(r.dir, strings.ReplaceAll(s.dir, "/", "-")+".test")
	defer os.Remove(binary)
	if err := r.compile("./"+s.dir, binary, "test", "-c", "-vet=off"); err != nil {
		return nil, err
	}
	env, err := r.environment(s)
	if err != nil {
		return nil, err
	}
	var running errgroup.Group
	running.SetLimit(r.jobs)
	if slices.Contains(alone, s.dir) {
		running.SetLimit(1)
	}
	repetitions := make([]repetition, r.countOf(s))
	for i := range repetitions {
		running.Go(func() (err error) {
			// Four tests at a time are what a core and its control plane can serve with the race detector.
			command := exec.Command(binary, "-test.v", "-test.shuffle=on", "-test.parallel=4", "-test.timeout=40m",
				"-test.run=^("+strings.Join(s.tests, "|")+")$")
			command.Dir, command.Env = s.dir, env
			repetitions[i], err = runOnce(command, fmt.Sprintf("%s-%d.log", binary, i+1))
			return err
		})
	}
	return repetitions, running.Wait()
}

// countOf returns how often the suite is repeated.
func (r runner) countOf(s suite) int {
	if slices.Contains(slow, s.dir) {
		return r.slowCount
	}
	return r.count
}

// environment returns the variables for the tests of a suite. It builds the sidecar if they need one.
func (r runner) environment(s suite) ([]string, error) {
	if !slices.Contains(withSidecar, s.dir) {
		return os.Environ(), nil
	}
	env := append(os.Environ(), "KUBE_CACHE_MUTATION_DETECTOR=true")
	if os.Getenv("CSI_PROVISIONER") != "" {
		return env, nil
	}
	sidecar := filepath.Join(r.dir, "csi-provisioner")
	err := r.compile("./cmd/csi-provisioner", sidecar, "build", "-ldflags=-s -w -X main.version=v0.0.0-test")
	return append(env, "CSI_PROVISIONER="+sidecar), err
}

func (r runner) compile(pkg, binary string, args ...string) error {
	if r.race {
		args = append(args, "-race")
	}
	if out, err := exec.Command(r.goTool, append(args, "-o", binary, pkg)...).CombinedOutput(); err != nil {
		return fmt.Errorf("compile %s: %w\n%s", pkg, err, out)
	}
	return nil
}

// runOnce runs a test binary, and keeps its output in the file log if it fails.
func runOnce(command *exec.Cmd, log string) (repetition, error) {
	output, failure := command.CombinedOutput()
	result := repetition{log: log}
	for _, match := range verdict.FindAllStringSubmatch(string(output), -1) {
		if skipped, name := match[1] != "", match[3]; skipped {
			result.skipped = append(result.skipped, name)
		} else if failure != nil { // A test that passes may print the output of another that fails.
			result.failed = append(result.failed, name)
		}
	}
	if failure == nil {
		return result, nil
	}
	if len(result.failed) == 0 {
		result.failed = []string{"(" + failure.Error() + ")"}
	}
	return result, os.WriteFile(log, output, 0o600)
}

// summarize prints a line for the suite, and one for each test that has failed or was skipped.
func summarize(out io.Writer, s suite, repetitions []repetition, took time.Duration) (passed bool) {
	logs, skips, failures := map[string][]string{}, map[string]int{}, 0
	for _, r := range repetitions {
		for _, test := range r.failed {
			logs[test] = append(logs[test], r.log)
		}
		for _, test := range r.skipped {
			skips[test]++
		}
		failures += min(len(r.failed), 1)
	}
	result := "ok"
	if failures > 0 {
		result = "FAIL"
	}
	fmt.Fprintf(out, "%-4s  %-36s %3d tests, %d of %d runs passed, %s\n",
		result, s.dir, len(s.tests), len(repetitions)-failures, len(repetitions), took.Round(time.Second))
	for _, test := range slices.Sorted(maps.Keys(logs)) {
		fmt.Fprintf(out, "      failed in %d: %s, see %s\n", len(logs[test]), test, logs[test][0])
	}
	for _, test := range slices.Sorted(maps.Keys(skips)) {
		fmt.Fprintf(out, "      skipped in %d: %s\n", skips[test], test)
	}
	return failures == 0
}
