package parity

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
	"github.com/csi-sidecars/external-provisioner/test/util/sidecar"
)

// These count the scenarios that have been played.
var equal, decided, failed atomic.Int32

func TestMain(m *testing.M) {
	os.Exit(sidecar.Main(func() int {
		defer printCounts() // A summary of `go test -json` shows only what is printed outside of the tests.
		return cluster.Main(m, cluster.Options{
			Scheduler: true,
			// Pods are scheduled without a service account, and on nodes without a kubelet.
			APIServerArgs: []string{"--disable-admission-plugins=ServiceAccount,TaintNodesByCondition"},
			// The binder notices a late class, and repeats a write that had a conflict, only at this interval.
			ControllerManagerArgs: []string{"--pvclaimbinder-sync-period=3s"},
		})
	}))
}

func printCounts() {
	fmt.Printf("Outcomes: %d equal to the original's, %d decided differences, %d failed\n", equal.Load(), decided.Load(), failed.Load())
}

func TestParity(t *testing.T) { //nolint:tparallel // Some scenarios must run alone.
	s := chooseSubject(t)
	// The outcomes are those of a control plane that has this API.
	cluster.Shared(t).Require(t, cluster.AttributesClasses)
	t.Parallel()
	for _, name := range scenarioNames(t) {
		t.Run(name, func(t *testing.T) {
			if !slices.Contains(shortScenarios, name) {
				cluster.Long(t, "hundreds of scenarios")
			}
			// Parallel subtests start only after all the others have finished.
			if !readScenario(t, name, "unused").Alone {
				t.Parallel()
			}
			count := &equal
			t.Cleanup(func() {
				if t.Failed() {
					count = &failed
					t.Logf("The sidecar's log is %s", logFileOf(t, name))
				}
				count.Add(1)
			})
			switch {
			case s.update:
				s.record(t, name)
			case s.original:
				s.compareOriginal(t, name)
			case s.compareOurs(t, name) == oursFile:
				count = &decided
			}
		})
	}
}

// subject is the program that plays.
type subject struct {
	binary string
	// given is true if AGAINST names it. Unless it is the original, it is then another build of ours.
	given    bool
	original bool
	update   bool
}

func chooseSubject(t *testing.T) subject {
	against, update := os.Getenv("PARITY_AGAINST"), os.Getenv("PARITY_UPDATE")
	s := subject{binary: against, given: against != "", update: update != "" && update != "0"}
	if !s.given {
		s.binary = sidecar.Binary(t)
	} else if !filepath.IsAbs(against) {
		s.binary = inRepository(t, against)
	}
	// The help also tells a fork of ours, or a script around it, which the name of the Go module would not.
	help, err := exec.CommandContext(t.Context(), s.binary, "--help").CombinedOutput()
	if !strings.Contains(string(help), "-csi-address") {
		t.Fatalf("%s does not print the help of a provisioner: %v\n%s", s.binary, err, help)
	}
	s.original = !strings.Contains(string(help), "-operation-leases")
	must(t, s.validate())
	return s
}

func (s subject) validate() error {
	switch {
	case s.original && !s.given:
		return errors.New("the binary is not recognized as ours: name a build of external-provisioner with AGAINST")
	case s.update && !s.original:
		return errors.New("outcomes are never recorded from a build of this project: give UPDATE=1 a build of external-provisioner as AGAINST")
	}
	return nil
}

// compareOurs plays a build of ours, and returns the file that has its outcome. There is no second play, because a
// difference that shows only sometimes is one too.
func (s subject) compareOurs(t *testing.T, name string) string {
	file := originalFile
	if readScenario(t, name, "unused").Difference != "" {
		file = oursFile
	}
	want, original := readOutcome(t, name, file), readOutcome(t, name, originalFile)
	got, err := s.play(t, name, want)
	switch {
	case err != nil:
		t.Errorf("%v:\n%s", err, diff(t, pathOf(name, file), want, got))
	case got == want:
	case got == original && s.given:
		return originalFile // This build may be older than the decision.
	case got == original:
		t.Error(noLongerADifference(name))
	default:
		t.Errorf("the outcome differs:\n%s", diff(t, pathOf(name, file), want, got))
	}
	return file
}

// playsOfOriginal is more than one because the original has races, which we cannot mend.
const playsOfOriginal = 3

func (s subject) compareOriginal(t *testing.T, name string) {
	want := readOutcome(t, name, originalFile)
	for range playsOfOriginal {
		got, err := s.play(t, name, want)
		if err != nil {
			t.Log(err)
		} else if got == want {
			return
		}
		t.Logf("the outcome differs:\n%s", diff(t, pathOf(name, originalFile), want, got))
	}
	t.Error("no play had the recorded outcome; if this is a new release, record it with UPDATE=1")
}

// record writes an outcome that the original has had twice. The one that is recorded already counts as once.
func (s subject) record(t *testing.T, name string) {
	file := pathOf(name, originalFile)
	var seen []string
	if text, err := os.ReadFile(file); !errors.Is(err, os.ErrNotExist) {
		must(t, err)
		seen = append(seen, string(text))
	}
	for range playsOfOriginal {
		got, err := s.play(t, name, "")
		switch {
		case err != nil:
			t.Log(err)
		case slices.Contains(seen, got):
			must(t, os.WriteFile(file, []byte(got), 0o644))
			checkDifference(t, name)
			return
		default:
			seen = append(seen, got)
		}
	}
	t.Errorf("nothing is recorded, because no two plays ended alike:\n%s", strings.Join(seen, "---\n"))
}

func TestOnlyTheOriginalIsRecorded(t *testing.T) {
	for s, allowed := range map[subject]bool{
		{update: true}:                              false,
		{update: true, given: true}:                 false,
		{update: true, original: true}:              false,
		{update: true, given: true, original: true}: true,
	} {
		if err := s.validate(); allowed != (err == nil) {
			t.Errorf("%+v: got the error %v, want it allowed: %t", s, err, allowed)
		}
	}
}
