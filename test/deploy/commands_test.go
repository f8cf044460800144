package deploy_test

import (
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
	"github.com/csi-sidecars/external-provisioner/test/util/cluster"
)

var (
	flagSpan     = regexp.MustCompile("`--([a-z][a-z0-9-]*)[=`]")
	makeSpan     = regexp.MustCompile("(?m)(?:`|^\\$? ?)make ([a-z0-9-]+)")
	target       = regexp.MustCompile(`(?m)^([a-z0-9-]+):`)
	applied      = regexp.MustCompile(`\s-f (\S+\.yaml)`)
	applyCommand = regexp.MustCompile(`kubectl (?:apply|create|delete) `)
	metricSpan   = regexp.MustCompile("`((?:controller|csi_sidecar|csistoragecapacities|leader_election|workqueue|driver)_[a-z_]+)`")
)

// undocumentedFlags are in documents but in no help text: removed flags, flags of other programs, and placeholders.
var undocumentedFlags = []string{"provisioner", "provisioning-marker-delay", "alsologtostderr", "flag", "help", "dir", "registration", "set"}

// pages returns the Markdown documents of the repository: path below root → text.
func pages(t *testing.T) (root string, all map[string]string) {
	t.Helper()
	root, err := cluster.RepoRoot()
	if err != nil {
		t.Fatal(err)
	}
	return root, filesBelow(t, root, ".md")
}

// filesBelow returns the files that have one of the extensions: path below root → text.
func filesBelow(t *testing.T, root string, extensions ...string) map[string]string {
	t.Helper()
	all := map[string]string{}
	err := filepath.WalkDir(root, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", ".cache", "bin"}, entry.Name()):
			return filepath.SkipDir
		case !slices.Contains(extensions, filepath.Ext(path)):
			return nil
		}
		text, err := os.ReadFile(path)
		name, _ := filepath.Rel(root, path)
		all[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// Each flag, make target, manifest and metric in a document exists.
func TestDocumentsReferToExistingNames(t *testing.T) {
	t.Parallel()
	root, all := pages(t)
	flags := map[string]bool{}
	files, err := filepath.Glob(filepath.Join(root, "pkg", "app", "testdata", "*help.golden"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no help texts: %v", err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range flag.FindAllStringSubmatch(string(text), -1) {
			flags[match[1]] = true
		}
	}
	makefile, err := os.ReadFile(filepath.Join(root, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	targets := map[string]bool{}
	for _, match := range target.FindAllStringSubmatch(string(makefile), -1) {
		targets[match[1]] = true
	}
	metrics, _ := deploy.DocumentedMetrics(t)
	driverMain, err := os.ReadFile(filepath.Join(root, "test", "memdriver", "cmd", "memdriver", "main.go"))
	if err != nil {
		t.Fatal(err)
	}

	found := map[string]int{}
	for _, page := range slices.Sorted(maps.Keys(all)) {
		text := all[page]
		for _, match := range flagSpan.FindAllStringSubmatch(text, -1) {
			found["flags"]++
			ofDriver := page == "test/README.md" && strings.Contains(string(driverMain), `"`+match[1]+`"`)
			if !flags[match[1]] && !ofDriver && !slices.Contains(undocumentedFlags, match[1]) {
				t.Errorf("%s names the flag --%s, which does not exist", page, match[1])
			}
		}
		for _, match := range makeSpan.FindAllStringSubmatch(text, -1) {
			found["targets"]++
			if !targets[match[1]] {
				t.Errorf("%s names make %s, which the Makefile does not have", page, match[1])
			}
		}
		dir := "" // the working directory in a code block
		for line := range strings.Lines(text) {
			line = strings.TrimSpace(line)
			if strings.HasPrefix(line, "```") {
				dir = ""
			} else if path, ok := strings.CutPrefix(line, "cd "); ok {
				dir = path
			}
			if !applyCommand.MatchString(line) {
				continue
			}
			for _, match := range applied.FindAllStringSubmatch(line, -1) {
				if isWrittenByUser := strings.Contains(text, ">"+match[1]); isWrittenByUser {
					continue
				}
				found["manifests"]++
				if _, err := os.Stat(filepath.Join(root, dir, match[1])); err != nil {
					t.Errorf("%s: %q: %v", page, line, err)
				}
			}
		}
		for _, match := range metricSpan.FindAllStringSubmatch(text, -1) {
			found["metrics"]++
			if name := match[1]; name != "driver_name" && !slices.Contains(metrics, name) {
				t.Errorf("%s names the metric %s, which is not in the reference", page, name)
			}
		}
	}
	for what, least := range map[string]int{"flags": 100, "targets": 15, "manifests": 4, "metrics": 20} {
		if found[what] < least {
			t.Errorf("only %d %s were found in the documents, want at least %d", found[what], what, least)
		}
	}
}

// Each event reason in a document is in the reference of events.
func TestDocumentsReferToExistingEvents(t *testing.T) {
	t.Parallel()
	_, all := pages(t)
	reasons := map[string]bool{}
	for _, match := range regexp.MustCompile("(?m)^\\| `([A-Z][A-Za-z]+)` \\|").FindAllStringSubmatch(all[filepath.Join("docs", "reference", "events.md")], -1) {
		reasons[match[1]] = true
	}
	spans := regexp.MustCompile("(?:[Ee]vents?|Warning|Normal) `([A-Z][A-Za-z]+)`")
	found := 0
	for page, text := range all {
		for _, match := range spans.FindAllStringSubmatch(strings.Join(strings.Fields(text), " "), -1) {
			found++
			if !reasons[match[1]] {
				t.Errorf("%s names the event %s, which is not in the reference", page, match[1])
			}
		}
	}
	if len(reasons) < 8 || found < 8 {
		t.Errorf("found %d reasons and %d mentions, want more", len(reasons), found)
	}
}
