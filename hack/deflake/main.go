// Command deflake repeats tests, shuffled and with the race detector, to find those that fail only sometimes. Its
// arguments are patterns of packages. Run it in the root of the repository, as `make deflake` does.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime"
	"strings"
)

func main() {
	r := runner{out: os.Stdout, goTool: "hack/go.sh", dir: "bin/deflake"}
	since := flag.String("since", "", "repeat only the tests that have changed since this git `revision`")
	flag.IntVar(&r.count, "count", 20, "how often each unit test runs; 0 only lists the tests")
	flag.IntVar(&r.slowCount, "slow-count", 3, "how often each test runs that needs a control plane or builds the sidecar")
	flag.IntVar(&r.jobs, "jobs", runtime.NumCPU(), "how many repetitions run at a time")
	flag.BoolVar(&r.race, "race", true, "use the race detector, also in the sidecar")
	flag.Parse()
	if err := run(r, *since, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "deflake:", err)
		os.Exit(1)
	}
}

func run(r runner, since string, patterns []string) error {
	if r.count < 0 || r.slowCount < 0 || r.jobs < 1 {
		return errors.New("COUNT must be at least 0, and JOBS at least 1")
	}
	if len(patterns) == 0 {
		patterns = []string{"./..."}
	}
	suites, err := repository{root: ".", goTool: r.goTool}.suites(since, patterns)
	switch {
	case err != nil:
		return err
	case len(suites) == 0:
		fmt.Fprintln(r.out, "No test to repeat.")
		return nil
	case r.count > 0:
		return r.repeatAll(suites)
	}
	for _, s := range suites {
		fmt.Fprintf(r.out, "%s: %s\n", s.dir, strings.Join(s.tests, " "))
	}
	return nil
}
