package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// firstCatcher returns the first test that fails with the fault, and its package. test is empty if none does.
func (b build) firstCatcher(f fault) (pkg, test string, err error) {
	for _, s := range f.suites {
		if test, err = b.failingTest(f.name, s); test != "" || err != nil {
			return s.pkg, test, err
		}
	}
	return "", "", nil
}

// checkInnocent returns an error if one of the tests, which are by package, fails without a fault too.
func (b build) checkInnocent(catchers map[string][]string) error {
	for _, pkg := range slices.Sorted(maps.Keys(catchers)) {
		var patterns []string
		for _, test := range catchers[pkg] {
			patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^")+"$")
		}
		test, err := b.failingTest("none", suite{pkg, strings.Join(patterns, "|")})
		if err != nil {
			return err
		}
		if test != "" {
			return fmt.Errorf("%s %s fails without a fault too, so it has caught nothing", pkg, test)
		}
	}
	return nil
}

var failure = regexp.MustCompile(`(?m)^ *--- FAIL: (\S+)`)

// failingTest runs the suite with the fault, and returns a test that has failed, or an empty string. The error is for a
// suite that could not run.
func (b build) failingTest(faultName string, s suite) (string, error) {
	name := strings.ReplaceAll(s.pkg, "/", "-")
	args := []string{"test", "-vet=off", "-short", "-count=1", "-failfast", "-parallel=12", "-run=" + s.tests}
	// With a lasting output file, go links the tests of a package only once.
	args = append(args, "-o="+filepath.Join(b.programs(), name+".test"))
	if strings.HasPrefix(s.pkg, "pkg/") || s.pkg == sweep { // The other tests get the fault from the binary alone.
		args = append(args, "-overlay="+b.overlay())
	}
	command := exec.Command("hack/go.sh", append(args, "./"+s.pkg)...)
	command.Env = append(os.Environ(), faultVariable+"="+faultName, "CSI_PROVISIONER="+b.binary())
	out, failed := command.CombinedOutput()
	log := filepath.Join(b.dir, faultName+"-"+name+".log")
	if err := os.WriteFile(log, out, 0o600); err != nil || failed == nil {
		return "", err
	}
	test := ""
	for _, found := range failure.FindAllStringSubmatch(string(out), -1) {
		if test == "" || strings.HasPrefix(found[1], test+"/") { // The subtests follow their parent.
			test = found[1]
		}
	}
	if test == "" {
		return "", errors.Join(fmt.Errorf("the tests of %s have not run, see %s", s.pkg, log), failed)
	}
	return test, nil
}
