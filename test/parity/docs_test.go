package parity

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

const differencesPage = "docs/reference/differences.md"

func TestDifferencesAreDecided(t *testing.T) {
	for _, name := range scenarioNames(t) {
		// A new scenario has no outcome yet. TestParity records it, or fails for it.
		if _, err := os.Stat(pathOf(name, originalFile)); err == nil {
			checkDifference(t, name)
		}
	}
}

// checkDifference checks that the mark of a difference, its row in the reference and our own outcome go together.
func checkDifference(t *testing.T, name string) {
	row := readScenario(t, name, "unused").Difference
	if linked := rowThatLinksTo(t, name); linked != row {
		t.Errorf("%s names the difference %q, but the row of %s that links to it is %q", name, row, differencesPage, linked)
	}
	if row == "" {
		if _, err := os.Stat(pathOf(name, oursFile)); err == nil {
			t.Errorf("%s has %s, but its scenario names no difference", name, oursFile)
		}
		return
	}
	if readOutcome(t, name, oursFile) == readOutcome(t, name, originalFile) {
		t.Error(noLongerADifference(name))
	}
}

// rowThatLinksTo returns the subject of the row in differencesPage that links to the scenario, or "" if there is none.
func rowThatLinksTo(t *testing.T, name string) string {
	page, err := os.ReadFile(inRepository(t, differencesPage))
	must(t, err)
	for line := range strings.Lines(string(page)) {
		if cells, isRow := strings.CutPrefix(line, "| "); isRow && strings.Contains(cells, "/testdata/"+name+")") {
			subject, _, _ := strings.Cut(cells, " | ")
			return subject
		}
	}
	return ""
}

func noLongerADifference(name string) string {
	return fmt.Sprintf("%s is no longer a difference: remove its mark and %s, and correct its row in %s", name, oursFile, differencesPage)
}

func TestReadmeHasTheCounts(t *testing.T) {
	decided, err := filepath.Glob(pathOf("*/*", oursFile))
	must(t, err)
	all := len(scenarioNames(t))
	for _, words := range []string{
		fmt.Sprintf("%d scenarios", all), fmt.Sprintf("%d have the same outcome", all-len(decided)), fmt.Sprintf("%d differ", len(decided)),
	} {
		if !strings.Contains(readPage(t, "README.md"), words) {
			t.Errorf("README.md does not say %q", words)
		}
	}
}

// readPage returns a document on one line.
func readPage(t *testing.T, path string) string {
	text, err := os.ReadFile(inRepository(t, path))
	must(t, err)
	return strings.Join(strings.Fields(string(text)), " ")
}

func inRepository(t *testing.T, path string) string {
	root, err := cluster.RepoRoot()
	must(t, err)
	return filepath.Join(root, path)
}
