package deploy_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode"

	"github.com/csi-sidecars/external-provisioner/test/deploy"
)

var (
	fence   = regexp.MustCompile("(?ms)^ *```.*?^ *```$")
	heading = regexp.MustCompile(`(?m)^#+ (.*)$`)
	link    = regexp.MustCompile(`\]\(([^)\s]*)\)`)
)

// anchors returns the anchors that GitHub creates for the headings.
func anchors(text string) map[string]bool {
	found := map[string]bool{}
	for _, match := range heading.FindAllStringSubmatch(text, -1) {
		plain := strings.Map(func(r rune) rune {
			if unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune(" -_", r) {
				return r
			}
			return -1
		}, strings.ToLower(match[1]))
		found[strings.ReplaceAll(plain, " ", "-")] = true
	}
	return found
}

// The file and heading of each link between documents exist.
func TestLinks(t *testing.T) {
	t.Parallel()
	root, all := pages(t)
	for page, text := range all {
		all[page] = fence.ReplaceAllString(text, "")
	}
	links := 0
	for page, text := range all {
		for _, match := range link.FindAllStringSubmatch(text, -1) {
			target, anchor, _ := strings.Cut(match[1], "#")
			if strings.Contains(target, "://") {
				continue
			}
			links++
			file := page
			if target != "" {
				file = filepath.Join(filepath.Dir(page), target)
			}
			if _, err := os.Stat(filepath.Join(root, file)); err != nil {
				t.Errorf("%s links to %s: %v", page, match[1], err)
				continue
			}
			if anchor != "" && !anchors(all[file])[anchor] {
				t.Errorf("%s links to %s, which has no such heading", page, match[1])
			}
		}
	}
	if links < 50 {
		t.Errorf("only %d links were found in %d pages", links, len(all))
	}
}

// pageMention matches the path of a page, alone or in a URL of the repository, with its anchor.
var pageMention = regexp.MustCompile(`\b(docs/[a-z/-]+\.md)(?:#([\w-]+))?`)

// The pages and headings exist that alerts, dashboards, manifests, scripts, messages and comments name.
func TestLinksFromOtherFiles(t *testing.T) {
	t.Parallel()
	root, all := pages(t)
	runbooks := 0
	for name, text := range filesBelow(t, root, ".go", ".yaml", ".yml", ".json", ".sh", ".golden") {
		for _, match := range pageMention.FindAllStringSubmatch(text, -1) {
			page, exists := all[match[1]]
			switch {
			case !exists:
				t.Errorf("%s names %s, which does not exist", name, match[1])
			case match[2] != "" && !anchors(fence.ReplaceAllString(page, ""))[match[2]]:
				t.Errorf("%s names %s, which has no such heading", name, match[0])
			case match[1] == "docs/runbooks.md" && match[2] != "":
				runbooks++
			}
		}
	}
	if alerts := strings.Count(string(deploy.ReadFile(t, "monitoring", deploy.RulesFile)), "- alert: "); alerts == 0 || runbooks < alerts {
		t.Errorf("found %d links to runbooks for %d alerts", runbooks, alerts)
	}
}

// Clusters keep the alert rules of earlier releases, so what those link to must stay.
func TestLinksOfReleasedAlerts(t *testing.T) {
	t.Parallel()
	_, all := pages(t)
	headings := anchors(all["docs/runbooks.md"])
	for alert := range strings.FieldsSeq(`ClaimsWaitForAWorker ClaimsFail VolumesAreLate WorkerStuck VolumesAreNotDeleted DriverFails
		DriverTimesOut DriverNotConnected NotStarted UnansweredCreates OperationsNotRecorded OperationsNotReplayed VolumesReported
		RequestReplaced VolumesAreNotSaved CapacityMissing CapacityStale CapacityObsolete NoLeader TwoLeaders Down Absent Restarts
		Panics NotReady ClaimPending`) {
		if !headings[strings.ToLower("CSIProvisioner"+alert)] {
			t.Errorf("docs/runbooks.md has no heading for CSIProvisioner%s", alert)
		}
	}
	if !anchors(all["docs/crash-safety.md"])["reports"] {
		t.Error("docs/crash-safety.md does not explain the reports")
	}
}
